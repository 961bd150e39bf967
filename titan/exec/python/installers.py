"""How uv, Poetry and micromamba are called: their programs, their settings and the choice of Python."""

from __future__ import annotations

import configparser
import contextlib
import functools
import os
import re
import shutil
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from titan.exec.attempt_errors import NotPrepared
from titan.exec.python.builds import Builder
from titan.project.environment import Declaration, requirement_lines, table

POETRY: Final = ("--from", "poetry>=2.1,<3", "--with", "poetry-plugin-export>=1.9,<2", "poetry")
# The same in pip's and in uv's words. They are for `uv pip`: a lock file names its own indexes.
_INDEXES: Final = {
    "PIP_INDEX_URL": "UV_DEFAULT_INDEX",
    "PIP_EXTRA_INDEX_URL": "UV_INDEX",
    "PIP_FIND_LINKS": "UV_FIND_LINKS",
    "PIP_TRUSTED_HOST": "UV_INSECURE_HOST",
}
_INDEX_SETTINGS: Final = (*_INDEXES, *_INDEXES.values(), "PIP_NO_INDEX", "UV_OFFLINE")
_BUILD_SETTINGS: Final = re.compile(
    r"CC|CXX|C(?:XX|PP)?FLAGS|LDFLAGS|CMAKE_ARGS|UV_TORCH_BACKEND|SETUPTOOLS_SCM_PRETEND_\w+"
)
_VERSION_FROM_GIT: Final = re.compile(rb"setuptools[-_]scm|hatch-vcs|flit[-_]scm|\"scm\"|\bpbr\b")
UNKNOWN_VERSION: Final = "0.0.0"
_NO_GIT: Final = dict.fromkeys(
    ("PDM_BUILD_SCM_VERSION", "UV_DYNAMIC_VERSIONING_BYPASS", "POETRY_DYNAMIC_VERSIONING_BYPASS"),
    UNKNOWN_VERSION,
)
_POETRY_RANGE: Final = re.compile(r"([\^~])(?!=) *(\d+)\.(\d+)(\.\d+)?")
_OPTIONS: Final = ("index-url", "extra-index-url", "find-links", "trusted-host", "no-index", "cert")


@functools.cache
def uv_program() -> str:
    """The uv that Titan depends on. Raises `NotPrepared`."""
    try:
        from uv import find_uv_bin

        return find_uv_bin()
    except (ImportError, FileNotFoundError):
        if found := shutil.which("uv"):
            return found
    raise NotPrepared("this worker has no uv", hint="reinstall Titan with its dependencies")


def micromamba_program(env: Mapping[str, str]) -> str:
    """Raises `NotPrepared`."""
    if found := shutil.which("micromamba", path=env.get("PATH")):
        return found
    raise NotPrepared("a conda environment needs micromamba on this worker's PATH")


def job_settings(job_env: Mapping[str, str], *, is_sandboxed: bool) -> dict[str, str]:
    """The job's variables that apply to its build, and so belong in the digest."""
    return {
        name: value
        for name, value in sorted(job_env.items())
        if name in _INDEX_SETTINGS or (not is_sandboxed and _BUILD_SETTINGS.fullmatch(name))
    }


def uv_env(builder: Builder, settings: Mapping[str, str]) -> dict[str, str]:
    """The variables of every uv command."""
    with contextlib.nullcontext() if builder.user is None else builder.user.acting(0):
        configured = as_variables(builder.env)
    env = {**_NO_GIT, **configured, **builder.env, **settings}
    # A hard link would let a job that edits an installed file corrupt uv's cache.
    env |= {"UV_LINK_MODE": "copy", "UV_NO_PROGRESS": "1", "NO_COLOR": "1", "UV_NO_WRAP": "1"}
    if builder.user is not None:  # jobs could write to a cache of their own user
        env["UV_NO_CACHE"] = "1"
    if "PIP_CERT" in env:
        env.setdefault("SSL_CERT_FILE", env["PIP_CERT"])
    return env


def index_options(env: Mapping[str, str]) -> list[str]:
    """What pip's variables mean for `uv pip install`, where uv has no variable for it."""
    return ["--no-index"] if env.get("PIP_NO_INDEX", "").lower() in ("1", "true", "yes") else []


def with_pip_indexes(env: Mapping[str, str]) -> dict[str, str]:
    """The variables for `uv pip`, which looks where pip would, unless uv has its own setting."""
    found = {uv: env[pip] for pip, uv in _INDEXES.items() if env.get(pip)}
    if "UV_FIND_LINKS" in found:  # pip ignores a missing folder, and uv does not
        places = [
            one for one in found.pop("UV_FIND_LINKS").split() if ":" in one or Path(one).is_dir()
        ]
        if places:
            found["UV_FIND_LINKS"] = ",".join(places)
    return {**found, **env}


def names_own_index(declaration: Declaration) -> bool:
    """Whether the project replaces PyPI. That overrides the worker's index, as it does for pip."""
    uv = table(declaration.pyproject, "tool", "uv")
    indexes = [one for one in uv.get("index", ()) if isinstance(one, dict)]
    if "index-url" in uv or any(one.get("default") for one in indexes):
        return True
    name = declaration.file if declaration.kind == "requirements" else declaration.pins
    lines = requirement_lines(declaration, name) if name else ()
    return any(line.startswith(("-i", "--index-url")) for line in lines)


def pinned_python(declaration: Declaration) -> str:
    """The version in the nearest `.python-version`; "" without one."""
    for folder in (declaration.folder, str(Path(declaration.file).parent), "."):
        data = declaration.files.get(str(Path(folder, ".python-version")), b"")
        lines = (line.strip() for line in data.decode("utf-8-sig", "replace").splitlines())
        first = next((line for line in lines if line and not line.startswith("#")), "")
        if re.fullmatch(r"(?:(?:cpython|pypy)[@-]?)?\d[\w.]*", first):  # not a name of pyenv's
            return first
    return ""


def required_python(declaration: Declaration) -> str:
    """The project's range of Python versions (PEP 440); "" without one."""
    pyproject: Mapping[str, Any] = declaration.pyproject
    text = str(
        pyproject.get("requires-python")
        or table(pyproject, "project").get("requires-python")
        or table(pyproject, "tool", "poetry", "dependencies").get("python", "")
    )
    text = _POETRY_RANGE.sub(_poetry_range, text.rpartition("||")[2]).replace(" ", "")
    text = re.sub(r"(?<=[\d*])(?=[<>!=])", ",", text)
    if text[:1].isdigit():
        text = f"=={text.removesuffix('.*')}.*"
    return text if re.fullmatch(r"[<>=!~][<>=!~\w.,*]+", text) else ""


def _poetry_range(found: re.Match[str]) -> str:
    sign, major, minor, patch = found.groups("")
    end = f"{int(major) + 1}" if sign == "^" else f"{major}.{int(minor) + 1}"
    return f">={major}.{minor}{patch},<{end}"


@contextlib.contextmanager
def versions_without_git(folders: Iterable[Path]) -> Iterator[list[Path]]:
    """Let projects build that take their version from Git, whose history is not uploaded.

    Their backends fall back to `PKG-INFO`. A variable would also apply to dependencies built from source.
    """
    made = []
    for folder in folders:
        texts = (folder / name for name in ("pyproject.toml", "setup.py", "setup.cfg"))
        if any(path.is_file() and _VERSION_FROM_GIT.search(path.read_bytes()) for path in texts):
            with contextlib.suppress(FileExistsError), (folder / "PKG-INFO").open("x") as file:
                file.write(f"Metadata-Version: 1.0\nName: {_name_of(folder)}\n")
                file.write(f"Version: {UNKNOWN_VERSION}\n")
                (folder / "PKG-INFO").chmod(0o644)
                made.append(folder)
    try:
        yield made
    finally:
        for folder in made:
            (folder / "PKG-INFO").unlink(missing_ok=True)


def _name_of(folder: Path) -> str:
    with contextlib.suppress(OSError):
        text = (folder / "pyproject.toml").read_text(errors="replace").partition("[project]")[2]
        if found := re.search(r"""^name *= *["']([\w.-]+)""", text, re.MULTILINE):
            return found[1]
    return "unknown"


def as_variables(env: Mapping[str, str]) -> dict[str, str]:
    """The settings that pip would read under `env`, as its variables. Unreadable files are skipped."""
    sections: dict[str, dict[str, str]] = {"global": {}, "install": {}}
    for path in _files(env):
        parser = configparser.RawConfigParser(strict=False)
        with contextlib.suppress(OSError, ValueError, configparser.Error):
            parser.read_string(path.read_text("utf-8-sig") if path.is_file() else "")
        for name in sections.keys() & parser.sections():
            for option, value in parser.items(name):
                sections[name][option.replace("_", "-").removeprefix("--")] = value
    found = sections["global"] | sections["install"]
    return {
        f"PIP_{option.upper().replace('-', '_')}": " ".join(found[option].split())
        for option in _OPTIONS
        if found.get(option)
    }


def _files(env: Mapping[str, str]) -> list[Path]:
    """In pip's order: later ones override. Installers get no `XDG_*` variables."""
    named, home = env.get("PIP_CONFIG_FILE", ""), Path(env.get("HOME", "/"))
    if named == os.devnull:
        return []
    system = [Path("/etc/xdg/pip/pip.conf"), Path("/etc/pip.conf")]
    if named and os.path.exists(named):  # noqa: PTH110 - never raises
        return [*system, Path(named)]
    return [*system, home / ".pip/pip.conf", home / ".config/pip/pip.conf"]
