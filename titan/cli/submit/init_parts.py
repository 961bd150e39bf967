"""For `titan init`: the jobs that one folder gets, by its kind of project."""

from __future__ import annotations

import ast
import dataclasses
import json
import re
import shlex
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from titan.cli.submit.init_declared import (
    declared,
    plain_recipe,
    text_of,
)
from titan.cli.submit.init_environment import (
    TEST_NAMES,
    environment_field,
    scalar,
    with_pytest,
    with_runner,
    without_unused_pins,
)
from titan.cli.submit.init_tests import (
    django_runner,
    django_task,
    is_plain_pytest,
    other_runner,
    own_runner,
    shell_runner,
)
from titan.cli.submit.init_tox import Tox
from titan.cli.submit.init_unittest import mentions_pytest
from titan.errors import InvalidSpec
from titan.project.environment import (
    DECLARING_FILES,
    Declaration,
    find_declaration,
    table,
)
from titan.spec.environments import EnvironmentSpec

_NODE: Final = (  # lock file, program, install command
    ("package-lock.json", "npm", "npm ci"),
    ("pnpm-lock.yaml", "pnpm", "pnpm install --frozen-lockfile"),
    ("yarn.lock", "yarn", "yarn install --frozen-lockfile"),
    ("package.json", "npm", "npm install"),
)
_MEMBER_TESTS: Final = {
    "npm": "npm test --workspaces --if-present",
    "pnpm": "pnpm -r run --if-present test",
}
_PYTEST_SETTINGS: Final = (  # a file, and what in it says where the tests are
    ("pytest.ini", r"\[pytest\]"),
    *(
        (name, r"(?m)^\s*(?:ini_options\.)?(?:testpaths|python_files)\s*[=:]|--doctest-modules")
        for name in ("pyproject.toml", "pytest.toml", "setup.cfg", "tox.ini")
    ),
)
_MOVED_SETTINGS: Final = "config/pytest.ini"
COLLECTED: Final = re.compile(r"(?:^|/)(?:test_[^/]*|[^/]*_test)\.py$")  # by pytest's defaults
_NOT_COLLECTED: Final = re.compile(
    r"(?:^|/)tests\.py$|^(?:src/)?test\.py$|^tests?/(?!_|conftest)[^/]+$"
)
_INLINE_TEST: Final = re.compile(
    r"(?m)^def test_\w*\(\).*\n(?:(?:[ \t].*)?\n)*?[ \t]+assert "
    r"|^class \w+\((?:unittest\.)?TestCase\)(?s:.*)def test"
)
NO_PROJECT: Final = re.compile(  # folders whose declarations are not of the user's own code
    r"(?:^|/)(?:docs?|examples?|samples?|templates?|tests?|fixtures|testdata|vendor|third[-_]party"
    r"|node_modules|site-packages|dbt_packages|build|dist|[^/]*\{\{[^/]*)/"
)
_PACKAGE: Final = re.compile(r"(src/)?([A-Za-z_]\w*)/(?(1)(?:\w+/)*)__init__\.py")
_OWN_NAME: Final = re.compile(rb"""(?m)^name *= *["']([A-Za-z][\w-]*)["']""")
_NO_LIBRARY: Final = re.compile(r"/(?:alembic|bin|data|migrations|resources|scripts|static)/")
_OF_UNITTEST: Final = re.compile(r"(?:^|/)tests?/(?:.*/)?test[^_/][^/]*\.py$|(?:^|/)tests\.py$")
IMPORT_ALL: Final = (  # a package's `__init__.py` need not import its modules
    "import importlib, pkgutil, sys; load = importlib.import_module; "
    "[load(m.name) for top in sys.argv[1:]"
    " for m in pkgutil.walk_packages(getattr(load(top), '__path__', []), top + '.')"
    " if not m.name.endswith('__main__')]"
)
_NODE_NEEDS: Final = ("dependencies", "devDependencies")
_MAKEFILES: Final = ("GNUmakefile", "makefile", "Makefile")
_RULE: Final = re.compile(r"^(\w[^:=#\n]*)::?(?![:=])", re.MULTILINE)
_NO_NODE_TEST: Final = "no test specified"  # in the failing script that `npm init` writes
COMPILE: Final = "python -m compileall -q -x '/[.]|[{][{]|/(templates?|fixtures|testdata)/'"
IGNORE: Final = "--ignore="
REPLACE: Final = "  # replace with your command"


class Part(NamedTuple):
    """One job. `found`: the file that it comes from."""

    found: str
    id: str
    fields: list[str]
    command: str
    comment: str = ""
    kind: str = ""
    below: str = ""  # its folder, ending in "/"; "" for the top


def folder_argument(below: str) -> str:
    """A folder that ends in "/", as a word of a command."""
    return shlex.quote(f"./{below[:-1]}" if below.startswith("-") else below[:-1])


def parts_in(top: Path, below: str, *, names: list[str], covered: set[str]) -> list[Part]:
    """`covered`: the kinds of project around this folder, which test their own members."""
    folder = top / below
    declaration = None if "python" in covered else declaration_in(folder, top=top)
    dbt = None if "dbt" in covered else _dbt(folder, declaration, below=below)
    python = None
    if declaration is not None:
        sources = [
            one[len(below) :] for one in names if one.startswith(below) and one[-3:] == ".py"
        ]
        python = _python(folder, declaration, sources, below=below, has_dbt=dbt is not None)
        if python and "pytest" in python.command:
            python = _by_own_target(top, below, declaration, names=names) or python
    node = None if "node" in covered else _node(folder, below=below)
    # A package.json without scripts, as for Git hooks, tests nothing below it.
    kinds = {"python": python, "dbt": dbt, "node" if node and not node.comment else "": node}
    return [one._replace(kind=kind, below=below) for kind, one in kinds.items() if one is not None]


def _by_own_target(
    top: Path, below: str, declaration: Declaration, *, names: list[str]
) -> Part | None:
    """The job that runs the Makefile's test target, if pytest would only be a guess."""
    folder = top / below
    makefile, target = makefile_in(folder), _test_target(folder)
    own = (one.removeprefix(below) for one in names if one.startswith(below) and one[-3:] == ".py")
    guessed = [one for one in own if "test" in one]
    programs = makefile and own_runner(makefile, target=target, guessed=guessed)
    if makefile and not programs and (made := _made_by_tox(makefile)):
        programs, target = {"make"}, made
    current = [one for one in names if Path(one).stem != "TODO"]
    if not programs or mentions_pytest(top, below=below, names=current):
        return None
    fields = with_pytest(folder, declaration, below=below, has_runner=True, adds_pytest=False)
    if "coverage" in programs:
        listed = with_runner(folder, declaration, below=below, package="coverage")
        if not listed and fields[1:]:
            return None
        fields = listed or [*fields, "requirements: [coverage]"]
    return Part(declaration.label.removeprefix(below), "test", fields, f"make {target}")


def _made_by_tox(makefile: Path) -> str:
    """The target that is all that tox runs, if it tests in a subfolder, where no other job would."""
    found = re.fullmatch(r"make ([\w-]+)", "\n".join(Tox(makefile.parent).values("commands")))
    if not (found and plain_recipe(makefile, target=found[1])):
        return ""
    own = (one for one in declared(makefile.parent) if one[:2] == (makefile.name, found[1]))
    return found[1] if any(one.folder != "." for one in own) else ""


def declaration_in(folder: Path, *, top: Path | None = None) -> Declaration | None:
    """With paths from `folder`, or from `top` if a link leads there."""
    if not any((folder / name).is_file() for name in DECLARING_FILES):
        return None
    try:
        found = find_declaration(folder, EnvironmentSpec())
        return without_unused_pins(folder, found, top=top or folder)
    except InvalidSpec as error:
        if error.hint:  # a pyproject.toml that only configures tools
            return None
        if top is None or top == folder:
            raise
        return find_declaration(top, EnvironmentSpec(source=str(folder.relative_to(top))))


def _python(
    folder: Path, declaration: Declaration, sources: list[str], *, below: str, has_dbt: bool
) -> Part | None:
    is_configured = any(re.search(mark, text_of(folder / name)) for name, mark in _PYTEST_SETTINGS)
    if below and not sources:  # a member that has only its settings so far
        is_configured &= any("doctest" in text_of(folder / name) for name, _ in _PYTEST_SETTINGS)
    tests = [] if is_configured else tests_among(sources)
    if not any(
        name.startswith(f"{one}/") for one in declaration.local.values() for name in sources
    ):
        # Such members only package code from elsewhere, as in Polylith, and may not build alone.
        declaration = dataclasses.replace(declaration, local={})
    label, environment = (
        declaration.label.removeprefix(below),
        [environment_field(declaration, below=below)],
    )
    if not is_configured and not re.search("pytest.django", str(declaration.files)):
        file, command = django_task(folder)
        if command:  # tox has its own list of packages
            fields = with_pytest(
                folder, declaration, below=below, has_runner=file != "tox.ini", adds_pytest=False
            )
            return Part(label, "test", fields, command)
    if not is_configured and "pytest" not in str(declaration.files):
        if "manage.py" in sources:
            return Part(label, "test", environment, "python manage.py test")
        if runner := django_runner(folder):
            fields = with_pytest(folder, declaration, below=below, has_runner=True)
            return Part(label, "test", fields, shlex.join(["python", runner]))
    is_bare = tests is None and not has_dbt and not _test_target(folder)
    package, command = ("", "") if is_configured else other_runner(folder, may_be_unknown=is_bare)
    if package and (fields := with_runner(folder, declaration, below=below, package=package)):
        return Part(label, "test", fields, command)
    if tests and all(_is_plain_script(text_of(folder / one)) for one in tests):
        scripts = " && ".join(shlex.join(["python", one]) for one in tests)
        return Part(label, "test", environment, scripts, REPLACE)
    if tests is not None:
        # Only `python -m` lets the tests import a project that is not installed.
        is_empty = table(declaration.pyproject, "tool", "setuptools").get("packages") == []
        words = (
            ["pytest"] if declaration.is_package and not is_empty else ["python", "-m", "pytest"]
        )
        words += [] if tests or is_configured else _with_unittests(folder, sources)
        if not is_configured and (folder / _MOVED_SETTINGS).is_file():
            words += ["-c", _MOVED_SETTINGS, "--rootdir=."]
        words += _without_sphinx(folder, sources)
        fields = with_pytest(folder, declaration, below=below)
        return Part(label, "test", fields, shlex.join([*words, *tests]))
    if has_dbt:
        return None
    if (target := _test_target(folder)) and not is_plain_pytest(folder, target=target):
        return Part(label, "test", environment, f"make {target}")
    own = (one for one in sources if not NO_PROJECT.search(one))
    if inline := sorted(one for one in own if _INLINE_TEST.search(text_of(folder / one))):
        words = ["pytest"] if declaration.is_package else ["python", "-m", "pytest"]
        fields = with_pytest(folder, declaration, below=below)
        return Part(label, "test", fields, shlex.join([*words, *inline]))
    if script := shell_runner(folder):
        return Part(label, "test", environment, f"bash -e {script}")
    modules = sorted(one for one in sources if "/" not in one)
    if tested := [one for one in modules if "doctest.testmod()" in text_of(folder / one)]:
        return Part(label, "test", environment, shlex.join(["python", "-m", "doctest", *tested]))
    return Part(label, "main", environment, load_check(sources, declaration), REPLACE)


def _without_sphinx(folder: Path, sources: list[str]) -> list[str]:
    """A search for doctests would import Sphinx's settings, which work only from their folder."""
    settings = "".join(text_of(folder / name) for name, _ in _PYTEST_SETTINGS)
    if "--doctest-modules" not in settings or re.search(
        "testpaths|norecursedirs|--ignore", settings
    ):
        return []
    return [IGNORE + one for one in sources if re.fullmatch(r"docs?/(?:source/)?conf\.py", one)]


def _is_plain_script(source: str) -> bool:
    """Whether it runs something, and pytest would find no test in it."""
    has_tests = re.search(r"def test|unittest|doctest|pytest|import .*(?:\*|[Tt]est)", source)
    return not has_tests and bool(
        re.search(r"(?m)^(?:assert |with |for |if __name__|[\w.]+\()", source)
    )


def tests_among(sources: list[str]) -> list[str] | None:
    """The arguments with which pytest finds the tests; None if there are none."""
    if any(map(COLLECTED.search, sources)):
        return []
    return sorted(filter(_NOT_COLLECTED.search, sources)) or None


def load_check(sources: list[str], declaration: Declaration) -> str:
    """For a project without tests: a command that fails if its code cannot be loaded."""
    if not sources:
        return "ls $CONDA_PREFIX/conda-meta" if declaration.kind == "conda" else "pip list"
    packages: set[str] = set()
    folders: set[str] = set()  # a member may not be installed
    module = str(table(declaration.pyproject, "project").get("name", "")).lower().replace("-", "_")
    paths = (name.rpartition("/") for name in declaration.files)
    members = {folder for folder, _, file in paths if file in ("pyproject.toml", "setup.py")}
    for below in ("", *(f"{one}/" for one in {*members, *declaration.local.values()} - {"", "."})):
        inside = [name.removeprefix(below) for name in sources if name.startswith(below)]
        others = tuple(f"{one}/".removeprefix(below) for one in members if f"{one}/" != below)
        inside = [name for name in inside if not name.startswith(others)]
        # The project's only module, or the namespace of a member's packages.
        is_usual = any(
            _PACKAGE.fullmatch(it) or Path(it).stem == module or "/src/" in it for it in inside
        )
        rest = re.escape(module) + r"(?=\.py$)"
        if below or (declaration.is_package and not is_usual):
            rest = r"(?!src/)\w+(?=/(?:\w+/)+__init__\.py)"
        # A folder with the project's name is a package even without `__init__.py`.
        if named := _OWN_NAME.search(declaration.files.get(f"{below}pyproject.toml", b"")):
            rest += rf"|{named[1].decode().lower().replace('-', '_')}(?=/)"
        own = (re.match(rf"(src/)?({rest})", name) for name in inside)
        for one in filter(None, (*map(_PACKAGE.fullmatch, inside), *own)):
            if not NO_PROJECT.match(f"{one[2]}/"):
                packages.add(one[2])
                folders.add(below + (one[1] or "") if below or not declaration.is_package else "")
        packages |= _namespaces([one.removeprefix("src/") for one in inside], packages)
    places = ":".join(sorted(one.rstrip("/") for one in folders if one))
    path = f"PYTHONPATH={shlex.quote(places)} " if places else ""
    names = " ".join(sorted(packages))
    imports = f' && {path}python -c "{IMPORT_ALL}" {names}' if packages else ""
    return f"{COMPILE} .{imports}"


def _namespaces(sources: list[str], packages: set[str]) -> set[str]:
    """The folders of modules in these packages that have no `__init__.py`, which pkgutil passes over."""
    inside = (name for name in sources if name.partition("/")[0] in packages)
    folders = {str(one) for name in inside for one in PurePosixPath(name).parents[:-1]}
    folders -= {name.removesuffix("/__init__.py") for name in sources}
    return {
        one.replace("/", ".")
        for one in folders
        if all(map(str.isidentifier, one.split("/")))
        and not (NO_PROJECT.search(f"{one}/") or _NO_LIBRARY.search(f"{one}/"))
    }


def _with_unittests(folder: Path, sources: list[str]) -> list[str]:
    """The options with which pytest also collects the files that only unittest would."""
    others = (one for one in sources if _OF_UNITTEST.search(one) and not one.startswith("example"))
    tests = (one for one in others if _defines_test(text_of(folder / one)))
    # By their folders: elsewhere, a file named test.py may be an ordinary module.
    more = {f"{one.rpartition('/')[0]}/test*.py" if "/" in one else one for one in tests}
    patterns = " ".join(re.sub(r"[\s'\"\\]", "?", one) for one in sorted(more))
    return ["-o", f"python_files=test_*.py *_test.py {patterns}"] if more else []


def _defines_test(source: str) -> bool:
    try:
        nodes = ast.walk(ast.parse(source))
    except (SyntaxError, ValueError, RecursionError):  # perhaps of a newer Python
        return "def test" in source
    functions = (one for one in nodes if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef))
    return any(one.name.startswith("test") for one in functions)


def _dbt(folder: Path, declaration: Declaration | None, *, below: str) -> Part | None:
    if not (folder / "dbt_project.yml").is_file():
        return None
    profile = re.search(r"\btype: *[\"']?(\w+)", text_of(folder / "profiles.yml"))
    job = [] if declaration is None else [environment_field(declaration, below=below)]
    if declaration is None or "dbt-" not in str(declaration.files):
        adapter = f"[dbt-{profile[1]}]" if profile else "[dbt-core]  # add your adapter"
        job.append(f"requirements: {adapter}")
    has_packages = any((folder / name).is_file() for name in ("packages.yml", "dependencies.yml"))
    advice = "" if profile else "  # needs a profiles.yml in this folder"
    command = "dbt deps && dbt build" if has_packages else "dbt build"
    return Part("dbt_project.yml", "dbt", job, command, advice)


def undeclared_part(folder: Path, names: list[str], *, without: tuple[str, ...]) -> Part | None:
    """A project that declares no dependencies: a Makefile, or Python tests outside `without`."""
    makefile, target = makefile_in(folder), _test_target(folder)
    tests = next(filter(COLLECTED.search, names), None)
    if tests is not None and not target:
        words = ["python", "-m", "pytest", *(IGNORE + one for one in without)]
        words += _with_unittests(folder, names)
        return Part(tests, "test", ["requirements: [pytest]"], shlex.join(words), kind="python")
    for name in () if target else TEST_NAMES[:2]:
        if inner := _test_target(folder / name):
            command = f"{'make && ' if makefile else ''}make -C {name} {inner}"
            return Part(f"a Makefile in {name}/", inner, [], command)
    is_pytest = is_plain_pytest(folder, target=target)
    if makefile is None or (is_pytest and tests is None):
        return None
    recipe = {one.words[0] for one in declared(folder) if one[:2] == (makefile.name, target)}
    if without and tests is None and recipe == {"pytest"}:  # the members' jobs have these tests
        return None
    fields = ["requirements: [pytest]"] if is_pytest else []
    return Part(
        makefile.name,
        target or "build",
        fields,
        f"make {target}".strip(),
        "" if target else REPLACE,
    )


def makefile_in(folder: Path) -> Path | None:
    """The one that `make` would read."""
    return next((folder / name for name in _MAKEFILES if (folder / name).is_file()), None)


def _test_target(folder: Path) -> str:
    makefile = makefile_in(folder)
    targets = " ".join(_RULE.findall("" if makefile is None else text_of(makefile))).split()
    found = next((name for name in ("test", "tests", "check") if name in targets), "")
    if makefile and {one[0] for one in plain_recipe(makefile, target=found)} == {"echo"}:
        return ""
    # It may only build the program that another target runs.
    runner = rf"(?m)^(check|run[-_]?tests?) *:.*(?<![\w./-]){found}(?![\w./-]).*\n\t.*\./"
    above = re.search(runner, text_of(makefile)) if makefile and found else None
    return above[1] if above else found


def _node(folder: Path, *, below: str) -> Part | None:
    if not (folder / "package.json").is_file():
        return None
    lock, program, install = next(one for one in _NODE if (folder / one[0]).is_file())
    try:
        package = json.loads((folder / "package.json").read_bytes())
    except ValueError as error:
        raise InvalidSpec(f"{folder / 'package.json'}: {error}") from None
    package = package if isinstance(package, dict) else {}
    scripts = table(package, "scripts")
    real = [name for name, text in scripts.items() if _NO_NODE_TEST not in str(text)]
    script = next((name for name in ("test", "test:unit", "build") if name in real), "")
    key = ", ".join(scalar(below + one) for one in dict.fromkeys(("package.json", lock)))
    install = f"cd {folder_argument(below)} && {install}" if below else install
    setup = ["setup:", f"  run: {scalar(install)}", f"  key: [{key}]"]  # as Prettier writes it
    is_workspace = package.get("workspaces") or (folder / "pnpm-workspace.yaml").is_file()
    if script == "build" and is_workspace and program in _MEMBER_TESTS:
        command = f"{program} run build && {_MEMBER_TESTS[program]}"
        return Part(lock, f"{program}-test", setup, command)
    if script:
        return Part(lock, f"{program}-{script}", setup, f"{program} run {script}")
    has_members = is_workspace and not makefile_in(folder)
    if not has_members and not any(table(package, one) for one in _NODE_NEEDS):
        return None  # nothing to install or run
    return Part(lock, f"{program}-main", setup, "ls node_modules", REPLACE)
