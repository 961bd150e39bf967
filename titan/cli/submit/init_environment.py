"""For `titan init`: the fields that install a project and what its tests need."""

from __future__ import annotations

import json
import re
import shlex
import tomllib
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final

from titan.cli.submit.init_declared import automation, steps_of_tests, text_of
from titan.cli.submit.init_selection import (
    Name,
    default_groups,
    defined,
    hatch_packages,
    installed_with,
    packages_of,
    selected,
)
from titan.cli.submit.init_settings import HARMLESS_PACKAGE
from titan.cli.submit.init_tox import Tox
from titan.project.environment import (
    PYPROJECT,
    REQUIREMENTS,
    Declaration,
    canonical,
    named_in,
    table,
)

TEST_NAMES: Final = ("test", "tests", "testing", "dev")
_TEST_FILES: Final = (
    "*requirements*.txt",
    "requirements/*.txt",
    "test*/requirements.txt",
    "env/*test*.txt",
)
_FOR_TESTS: Final = re.compile(r"(?:^|[/_-])test(?:s|ing)?(?:.requirements)?\.txt$")
_PLAIN_REQUIREMENT: Final = re.compile(
    r"\w[\w.-]*(\[[\w,-]+\])? *([<>=!~]=?[\w.*<>=!~, ]+)?(;[^{]+)?"
)


def environment_field(declaration: Declaration, *selection: str, below: str) -> str:
    """The field that installs the project, and at a workspace's root also its members."""
    is_workspace = table(declaration.pyproject, "tool", "uv", "workspace")
    if declaration.kind != "poetry" and is_workspace and declaration.local:
        selection = (*selection, "all_packages: true")
    path = below[:-1]
    if _is_unpinned(declaration):
        path = below + Path(declaration.file).name
    source = json.dumps(path) if path else "auto"
    fields = ", ".join((f"from: {source}", *selection) if path else selection)
    return f"environment: {{{fields}}}" if selection else f"environment: {source}"


def without_unused_pins(folder: Path, declaration: Declaration, *, top: Path) -> Declaration:
    """Pass over a frozen set of tools that tox does not test with: nothing keeps it working."""
    is_frozen = re.search(rb"(?m)^pytest *==", declaration.files.get(declaration.pins, b""))
    if not (is_frozen and declaration.is_package and "pytest" in str(_of_tox(folder))):
        return declaration
    scripts = automation(top, below=str(folder.relative_to(top))) + text_of(folder / "setup.py")
    if "requirements" in scripts or _lists_of_tox(folder):
        return declaration
    return replace(declaration, pins="", passed_over=(*declaration.passed_over, REQUIREMENTS))


def _is_unpinned(declaration: Declaration) -> bool:
    return declaration.kind == "pyproject" and REQUIREMENTS in declaration.passed_over


def scalar(text: str) -> str:
    """The text as YAML reads it back."""
    return text if re.fullmatch(r"\w[\w ./&'=-]*", text) else json.dumps(text)


def with_pytest(
    folder: Path,
    declaration: Declaration,
    *,
    below: str,
    has_runner: bool = False,
    adds_pytest: bool = True,
) -> list[str]:
    """The fields that install the project together with what its tests need."""
    top = folder.parents[below.count("/") - 1] if below else folder
    scripts = automation(top, below=below).replace("\\\n", " ")
    lists_of_pip = _pytest_lists(top, below=below, scripts=scripts)
    if _is_pinned_for_pip(folder, declaration, scripts=scripts):
        return _with_pins(
            declaration, below=below, pytest_lists=lists_of_pip, adds_pytest=adds_pytest
        )
    known = defined(declaration)
    usual, has_pytest = _usual(declaration, known)
    names = selected(folder, declaration, below=below, usual=usual)
    auto = _selecting(declaration, names, below=below)
    has_pytest |= any("'pytest" in str(known.get(one)) for one in names)
    has_pytest |= any(
        re.search(rb"(?m)^[^#\n]*(?<![\w-])pytest", declaration.files.get(one, b""))
        for one in own_lists(declaration)
    )
    lists = _lists_of_tox(folder)
    more = [one for one in hatch_packages(folder) if not re.search("[{@]", one)]
    if not has_pytest and not any(_lists_pytest(folder / one) for one in lists):
        steps = "\n".join(
            " ".join(one) for task in steps_of_tests(top, below=below) for one in task
        )
        files = [
            one
            for one in _test_lists(folder)
            if one != REQUIREMENTS or not _is_unpinned(declaration)
            if re.search("(?m)^pytest", text_of(folder / one))
            or (has_runner and _FOR_TESTS.search(one))
        ]
        if "pytest" in (named_in(one)[0] for one in _of_tox(folder)):  # nothing tests unused lists
            files = [one for one in files if _pip_installs(one, steps) or "dev" not in one]
        lists[:0] = sorted(files, key=lambda one: not _pip_installs(one, steps))[:1]
        if not files:
            more[:0] = [x for x in _test_packages(folder) if named_in(x) not in map(named_in, more)]
            if lists_of_pip and not lists and more == ["pytest"]:
                return [auto, f"requirements: {json.dumps(lists_of_pip[0])}"]
            more = [one for one in more if adds_pytest or one != "pytest"]
    lists = [one for one in dict.fromkeys(lists) if one not in own_lists(declaration)]
    has = installed_with(declaration, names=names).union(
        (named_in(one)[0] for one in more),
        *(listed_in(folder / one) for one in (*lists, *own_lists(declaration))),
    )
    more += [one for one in _of_tox(folder) if _is_needed(named_in(one)[0], has)]
    texts = "\n".join(text_of(folder / one) for one in lists)
    if below and re.search(r"(?m)^(?:-e +)?\./?(?:\[.*)?$", texts) and "../" not in texts:
        words = [*(word for one in lists for word in ("-r", one)), *more]  # "." is the member
        install = f"cd {shlex.quote(f'./{below}')} && python -m pip install {shlex.join(words)}"
        return [auto, f"setup: {scalar(install)}"]
    if (
        len(lists) == 1
        and not names
        and re.search(r"(?m)^(?:-[rce]|\.)", text_of(folder / lists[0]))
        and (not declaration.is_package or _installs_project(folder / lists[0]))
    ):
        return [f"environment: {json.dumps(below + lists[0])}", *_requirements(more)]
    return [auto, *_adding(folder, lists, more, below=below)]


def _is_needed(package: str, has: set[str]) -> bool:
    """pytest's settings may name the options of any plugin."""
    return package not in has and ("pytest-" in package or not HARMLESS_PACKAGE.fullmatch(package))


def _adding(folder: Path, lists: list[str], packages: list[str], *, below: str) -> list[str]:
    """The field that adds these requirements files and packages to an environment."""
    if not lists:
        return _requirements(packages)
    if not (lists[1:] or packages or re.search(r"(?m)^[-.]", text_of(folder / lists[0]))):
        return [f"requirements: {json.dumps(below + lists[0])}"]
    words = [*(word for one in lists for word in ("-r", below + one)), *packages]
    return [f"setup: {scalar(f'python -m pip install {shlex.join(words)}')}"]


def _test_lists(folder: Path) -> list[str]:
    return [str(x.relative_to(folder)) for glob in _TEST_FILES for x in sorted(folder.glob(glob))]


def _lists_pytest(file: Path) -> bool:
    return any(one.startswith("pytest") for one in listed_in(file))


def _lists_of_tox(folder: Path) -> list[str]:
    names = re.findall(r"(?m)^-r *(?:\./)?(\w\S*)", "\n".join(Tox(folder).values("deps")))
    return [one for one in names if (folder / one).is_file()]


def _of_tox(folder: Path) -> list[str]:
    """Its packages, except the variants of those that the project pins itself."""
    tox = Tox(folder)
    locks = "\n".join(map(text_of, folder.glob("*.lock")))
    pinned = re.findall(r"(?m)^([\w.-]+) *[~=<]", text_of(folder / REQUIREMENTS))
    pinned += re.findall(r'(?m)^name = "(.*)"', locks)
    return [
        one
        for one in filter(_PLAIN_REQUIREMENT.fullmatch, tox.values("deps"))
        if f": {one}" not in str(tox.settings["deps"])
        or named_in(one)[0] not in map(canonical, pinned)
    ]


def _selecting(declaration: Declaration, names: list[Name], *, below: str) -> str:
    lists = {
        key: [scalar(one) for kind, one in names if kind == key] for key in ("extras", "groups")
    }
    selection = (f"{key}: [{', '.join(one)}]" for key, one in lists.items() if one)
    return environment_field(declaration, *selection, below=below)


def with_runner(folder: Path, declaration: Declaration, *, below: str, package: str) -> list[str]:
    """The fields for another runner than pytest; none if the project does not depend on it."""
    offers = [
        one for one in defined(declaration) if package in packages_of(declaration, names=[one])
    ]
    names = selected(folder, declaration, below=below, usual=offers[:1])
    auto = _selecting(declaration, names, below=below)
    more = [one for one in _test_packages(folder) if one != "pytest"]
    own = (listed_in(folder / one) for one in own_lists(declaration))
    has = installed_with(declaration, names=names).union(*own, (named_in(one)[0] for one in more))
    if package in has:
        return [auto, *_requirements(more)]
    files = [one for one in _test_lists(folder) if package in listed_in(folder / one)]
    files.sort(key=lambda one: len(listed_in(folder / one)))
    return [auto, *_adding(folder, files[:1], more, below=below)] if files else []


def _pip_installs(name: str, scripts: str) -> bool:
    pattern = rf"(?m)^[^#\n]*pip3? install.* (?:-r|--requirement)(?:.*[ /\"'=])?{re.escape(name)}"
    return re.search(pattern, scripts) is not None


def _pytest_lists(top: Path, *, below: str, scripts: str) -> list[str]:
    """The plain lists with pytest that the scripts install: the project's own, then the top's."""
    return [
        str(file.relative_to(top))
        for home in (top / below, top)
        for pattern in _TEST_FILES
        for file in sorted(home.glob(pattern))
        if _pip_installs(str(file.relative_to(home)), scripts)
        if re.search(r"(?m)^pytest", text := text_of(file)) and not re.search(r"(?m)^[-.]", text)
    ]


def _is_pinned_for_pip(folder: Path, declaration: Declaration, *, scripts: str) -> bool:
    """Whether Poetry is only the build back end, so that `auto` would pass over the real pins."""
    return (
        declaration.kind == "poetry"
        and declaration.file.endswith(PYPROJECT)
        and (folder / REQUIREMENTS).is_file()
        and not _installs_project(folder / REQUIREMENTS)
        and _pip_installs(REQUIREMENTS, scripts)
        and not re.search("poetry (?:install|sync|run)", scripts)
    )


def _with_pins(
    declaration: Declaration, *, below: str, pytest_lists: list[str], adds_pytest: bool
) -> list[str]:
    fields = [f"environment: {json.dumps(below + REQUIREMENTS)}"]
    if not pytest_lists and adds_pytest:
        poetry = table(declaration.pyproject, "tool", "poetry")
        groups = (table(poetry, "group", one, "dependencies") for one in TEST_NAMES)
        fields += _requirements(
            sorted({"pytest"}.union(table(poetry, "dev-dependencies"), *groups))
        )
    elif pytest_lists and pytest_lists[0] != below + REQUIREMENTS:
        fields.append(f"requirements: {json.dumps(pytest_lists[0])}")
    install = f"python -m pip install -e {shlex.quote(f'./{below}'[:-1])}"
    return [*fields, f"setup: {scalar(install)}"] if declaration.is_package else fields


def _requirements(packages: list[str]) -> list[str]:
    listed = ", ".join(one if one.isalnum() else json.dumps(one) for one in packages)
    return [f"requirements: [{listed}]"] if packages else []


def _usual(declaration: Declaration, known: dict[Name, object]) -> tuple[list[Name], bool]:
    """The group or extra that is named like one for tests, and whether pytest comes with it."""
    old = table(declaration.pyproject, "tool", "poetry", "dev-dependencies")
    if declaration.kind == "poetry" and "pytest" in old:
        return [], True
    for name in ((key, one) for key in ("groups", "extras") for one in TEST_NAMES):
        if any(one.startswith("pytest") for one in packages_of(declaration, names=[name])):
            return [] if name[1] == "dev" and name in default_groups(declaration) else [name], True
    names = ((key, one) for key in ("extras", "groups") for one in TEST_NAMES[:3])
    return [one for one in names if one in known][:1], False


def _installs_project(requirements: Path) -> bool:
    """Whether the file, or one that it includes, names a local folder."""
    return any(re.search(r"(?m)^(?:-e +)?(?:\.|file:)", one) for one in _texts(requirements))


def listed_in(file: Path) -> set[str]:
    """The packages of a requirements file or a conda environment file."""
    text = re.sub("#.*", "", "\n".join(_texts(file)))
    if file.suffix in (".yml", ".yaml"):
        section = re.split(r"\n\w", text.partition("dependencies:")[2])[0]
        text = re.sub(r"""(?:\s- |[,[])[ "']*(?:[\w-]+::)?""", "\n", section)
    return {*map(canonical, re.findall(r"(?m)^[A-Za-z][\w.-]*+(?![+:])", text))}


def _texts(requirements: Path) -> Iterator[str]:
    files = [requirements]
    for file in files:
        text = text_of(file)
        yield text
        included = (file.parent / one for one in re.findall(r"(?m)^-r *(\S+)", text))
        files += {one.resolve() for one in included} - {*files}


def _test_packages(folder: Path) -> list[str]:
    """pytest, and what tox, `tests_require` or a Pipfile adds to it."""
    setup = re.search(r"tests_require *= *\[([^][]*)\]", text_of(folder / "setup.py"))
    lines = _of_tox(folder) or re.findall(r"[\"']([^\"']+)[\"']", setup[1] if setup else "")
    if not lines or "pipenv" in text_of(folder / "tox.ini"):
        lines = _of_pipfile(folder / "Pipfile") or lines
    found = [one for one in map(str.strip, lines) if _PLAIN_REQUIREMENT.fullmatch(one)]
    return found if any(re.match(r"pytest(?![\w-])", one) for one in found) else ["pytest", *found]


def _of_pipfile(file: Path) -> list[str]:
    """Those of the default index."""
    try:
        document = tomllib.loads(text_of(file))
    except tomllib.TOMLDecodeError:
        return []
    packages = {**table(document, "packages"), **table(document, "dev-packages")}
    return [name + one.removeprefix("*") for name, one in packages.items() if type(one) is str]


def own_lists(declaration: Declaration) -> list[str]:
    """The files whose every package is installed."""
    is_list = declaration.kind in ("requirements", "conda", "pylock")
    return [declaration.file if is_list else declaration.pins]
