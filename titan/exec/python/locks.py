"""What installing a lock file needs to know: the words for Poetry and PDM, and what a mirror may supply."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from titan.errors import InvalidSpec
from titan.exec.python.builds import BuildFailed
from titan.project.environment import (
    ABOVE,
    PYPROJECT,
    Declaration,
    canonical,
    extras_of,
    groups_of,
    named_in,
    only_groups,
    selected_groups,
)
from titan.project.toml_files import parse_toml, table
from titan.spec.environments import NAMING, SELECTION, EnvironmentSpec

PYPI: Final = "https://pypi.org/simple"
PDM: Final = (
    "pdm[locked]>=2.20,<3",
)  # with the versions of its dependencies that it was tested with
_POETRY: Final = ">=2.1,<3"


def uv_selection(wanted: EnvironmentSpec) -> list[str]:
    """The options of `uv sync` and `uv export`."""
    words = [f"--extra={name}" for name in wanted.extras]
    words += [f"--group={name}" for name in wanted.groups]
    for key in filter(wanted.has, SELECTION):
        option = f"--{key.replace('_', '-')}"
        words += [f"{option}={name}" for name in wanted.names(key)] if key in NAMING else [option]
    return words


def pylock_selection(declaration: Declaration, wanted: EnvironmentSpec) -> list[str]:
    """The options of `uv pip install`. Without a selection, PDM installs all that it has locked."""
    if (words := uv_selection(wanted)) or (lock := _lock(declaration)).get("created-by") != "pdm":
        return words
    words = [f"--group={name}" for name in lock.get("dependency-groups", ())]
    return words + [f"--extra={name}" for name in lock.get("extras", ())]


def member_selection(declaration: Declaration, wanted: EnvironmentSpec) -> list[str]:
    """The same for a member whose `pyproject.toml`, with its default groups, uv does not see."""
    words = [f"--package={declaration.member}", "--no-default-groups"]
    groups = groups_of(declaration, wanted)
    if only_groups(wanted):
        return words + [f"--only-group={name}" for name in groups]
    words += [f"--group={name}" for name in groups]
    return words + [f"--extra={name}" for name in extras_of(declaration, wanted)]


def listed_above(declaration: Declaration, key: str) -> list[str]:
    """A list in `[tool.uv]` of the workspace whose member was uploaded alone."""
    root = _document(declaration, f"{ABOVE}/{PYPROJECT}")
    return [str(one) for one in table(root, "tool", "uv").get(key, ())]


def poetry_requirements(declaration: Declaration) -> list[str]:
    """A Poetry that the project accepts, with the plug-in that lists what a mirror must supply."""
    required = str(table(declaration.pyproject, "tool", "poetry").get("requires-poetry", ""))
    is_range = re.fullmatch(r"[<>=!][<>=!\w.,* ]+", required)
    return [f"poetry{required if is_range else _POETRY}", "poetry-plugin-export>=1.9,<2"]


def poetry_would_ask_pypi(declaration: Declaration) -> bool:
    """Whether it has no lock file, and no source of its own that replaces or names PyPI."""
    sources = table(declaration.pyproject, "tool", "poetry").get("source", ())
    return not declaration.file.endswith(".lock") and all(
        one.get("priority") in ("explicit", "supplemental") and one.get("url")
        for one in sources
        if isinstance(one, dict)
    )


def poetry_selection(declaration: Declaration, wanted: EnvironmentSpec) -> list[str]:
    """The options of `poetry install` and `poetry export`."""
    own = table(declaration.pyproject, "tool", "poetry")
    known = [*table(own, "group"), *table(declaration.pyproject, "dependency-groups")]
    known += ["dev"] if "dev-dependencies" in own else []
    defaults = [name for name in known if not table(own, "group", name).get("optional")]
    groups = selected_groups(wanted, known=known, defaults=defaults)
    if only_groups(wanted):
        words = [f"--only={name}" for name in groups]
    else:  # `--only=main` is an error in a project without dependencies
        chosen = set(map(canonical, groups))
        words = [f"--with={name}" for name in groups]
        words += [f"--without={name}" for name in defaults if canonical(name) not in chosen]
    return words + [f"--extras={name}" for name in extras_of(declaration, wanted)]


def pdm_selection(declaration: Declaration, wanted: EnvironmentSpec) -> list[str]:
    """The options of `pdm install`. Without any, it installs every group of the lock file."""
    if not (wanted.extras or wanted.groups or wanted.selection):
        return []
    known = [*table(declaration.pyproject, "dependency-groups")]
    known += table(declaration.pyproject, "tool", "pdm", "dev-dependencies")
    locked = _pdm_groups(declaration) or known
    groups = selected_groups(
        wanted, known=known, defaults=[one for one in known if canonical(one) in locked]
    )
    words = [f"--group={name}" for name in (*groups, *extras_of(declaration, wanted))]
    return words + ["--no-default"] * bool(only_groups(wanted)) + ["--prod"] * (not groups)


def pdm_missing_groups(declaration: Declaration, selection: Iterable[str]) -> list[str]:
    """The options of `pdm lock` if the lock file lacks a group of this selection; else none."""
    groups = _pdm_groups(declaration)
    locked = {f"--group={canonical(str(name))}" for name in groups}
    asked = (one.partition("=")[2] for one in selection if one.startswith("--group="))
    wanted = {f"--group={canonical(name)}" for name in asked}
    return [] if wanted <= locked else sorted((wanted | locked) - {"--group=default"})


def _pdm_groups(declaration: Declaration) -> list[str]:
    """Those in its lock file, of either format."""
    if "lock-version" in (lock := _lock(declaration)):
        return [*lock.get("dependency-groups", ()), *lock.get("extras", ())]
    return [*table(lock, "metadata").get("groups", ())]


def from_pypi(declaration: Declaration) -> set[str]:
    """The packages that a lock file of uv or Poetry takes from PyPI."""
    pypi = {"registry": PYPI} if declaration.kind == "uv" else None
    packages = _lock(declaration).get("package", ())
    return {canonical(str(one.get("name"))) for one in packages if one.get("source") == pypi}


def for_mirror(lines: Iterable[str], names: set[str]) -> list[str]:
    """The exported lines of these packages. Their hashes make it safe to take them from any index."""
    return [line for line in lines if named_in(line)[0] in names and "--hash=" in line]


def _lock(declaration: Declaration) -> dict[str, Any]:
    return _document(declaration, declaration.file)


def _document(declaration: Declaration, name: str) -> dict[str, Any]:
    try:
        return parse_toml(declaration.files.get(name, b""), name=name)
    except InvalidSpec as error:
        raise BuildFailed(str(error)) from None


def check_extras(extras: Sequence[str], known: Mapping[str, object], *, file: str) -> None:
    """Installers only warn about an unknown extra."""
    names = {name.lower().replace("_", "-") for name in known}
    for extra in extras:
        if extra.lower().replace("_", "-") not in names:
            listed = ", ".join(known) or "none"
            raise BuildFailed(f"{file} has no extra {extra!r}; it has {listed}")
