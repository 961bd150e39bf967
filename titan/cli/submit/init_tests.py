"""For `titan init`: which declared commands test more than the jobs do, and can run in them.

Commands are compared by what they reach: pairs of a way to test and a file.
"""

from __future__ import annotations

import contextlib
import posixpath
import re
import shlex
import sys
import tomllib
from collections.abc import Iterator
from fnmatch import fnmatch
from itertools import pairwise
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from titan.cli.submit.init_calls import DJANGO, Call, Manner, call_of, manner_of
from titan.cli.submit.init_declared import (
    OTHER_RUNNER,
    OUTSIDE,
    TEST_MODULE,
    TEST_TASK,
    UNREADABLE,
    Command,
    Setup,
    declared,
    is_check,
    plain_recipe,
    sections,
    text_of,
)
from titan.cli.submit.init_environment import listed_in
from titan.cli.submit.init_optional import provides
from titan.cli.submit.init_settings import (
    HARMLESS_PACKAGE,
    SWITCHES_OFF,
    assignments,
    literal,
    python_options,
)
from titan.cli.submit.init_unittest import (
    has_only_cases,
    mentions_pytest,
    suits_unittest,
    uses_package,
)
from titan.project.build_variables import read_by_build
from titan.project.environment import canonical, named_in, table

_NOT_OWN: Final = re.compile(r"(?:^|/)(?:build|dist|node_modules|venv)/")
_LOADS: Final = re.compile(r"(?m)^(?:def load_tests\(|load_tests *=)")
_SUITE: Final = re.compile(r"(?m)^def test_suite\(\).*\n(?:(?:[ \t].*)?\n)*?(?: {4}|\t)return \w")
_OWN_MAIN: Final = re.compile(  # one that does more than a discovery would
    r"""__main__["']\)?:(?!(?:\s|#.*|import unittest)*+(?:\w*unittest\.)?main\((?:verbosity=\d)?\)\s*\Z)"""
    r"|\bdoctest\b(?s:.*)__main__"
)
_CASE: Final = re.compile(r"(?ms)^class \w+\([^)]*Test.*def test")
_IMPORT: Final = re.compile(r"(?m)^(?:import (?=[\w.]+ *(?:$|[,#]|as ))|from (?=\S+ import))(\w+)")
# A script may start linters or installers, or use what Python 3.13 removed.
_RISKY_SCRIPT: Final = re.compile(
    r"subprocess|os\.(?:system|exec)" + "|makeSuite" * (sys.version_info >= (3, 13))
)
_SETTINGS: Final = (
    ("pytest.toml", "pytest"),
    ("pytest.ini", "pytest"),
    ("pyproject.toml", "tool.pytest.ini_options"),
    ("pyproject.toml", "tool.pytest"),
    ("tox.ini", "pytest"),
    ("setup.cfg", "tool:pytest"),
)
_SURE_TEST: Final = re.compile(r"(?m)^\s*assert |TestCase|def test(?:_|\w*\((?:self|\)))")
_SIDE_EFFECT: Final = re.compile(r"\b(?:sudo|docker|podman|ssh|curl|wget|install|upload|push|rm)\b")
_PIP_VALUE: Final = re.compile(r"--(?:group|extra|python|upgrade-strategy|(?:no|only)-binary)")
_Reach = set[tuple[str, str]]


def is_plain_pytest(folder: Path, *, target: str) -> bool:
    """Whether the Makefile's target tests just what `pytest` does."""
    own = [one for one in declared(folder) if one.task == target and one.file.endswith("akefile")]
    return bool(own) and all(
        one.words[0] == "pytest" and call_of(one.words)[:3] in (([], [], []), (["."], [], []))
        for one in own
    )


def own_runner(makefile: Path, *, target: str, guessed: list[str]) -> set[str]:
    """The programs of a target that is safe, and better than pytest on the `guessed` files."""
    folder, recipe = makefile.parent, plain_recipe(makefile, target=target)
    programs = {one[0] for one in recipe}
    scripts = [text_of(folder / one) for one in programs - {"coverage", "echo"}]
    is_own = scripts and all(scripts) and not any(one.startswith(("/", "..")) for one in programs)
    if not is_own or OUTSIDE.search(str(recipe)) or any(map(_SIDE_EFFECT.search, scripts)):
        return set()
    runners = (one.words[0] for one in declared(folder) if one.task)
    if any(one in ("unittest", "doctest") or one.endswith(".py") for one in runners):
        return set()
    return set() if any(_SURE_TEST.search(text_of(folder / one)) for one in guessed) else programs


def _can_rely_on(script: str) -> bool:
    """Not on one that runs tests and drops their result."""
    has_result = re.search(r"TextTestRunner\(|pytest\.main\(|\.run_tests\(", script)
    can_fail = re.search(r"(?i)exit|quit\(|raise |assert |unittest\.main\(", script)
    return not _RISKY_SCRIPT.search(script) and bool(can_fail or not has_result)


def shell_runner(folder: Path) -> str:
    """A test script that needs no runner and seems to change nothing else; "" if there is none."""
    for name in ("test.sh", "run_tests.sh", "runtests.sh"):
        text = text_of(folder / name)
        if text and not (_SIDE_EFFECT.search(text) or re.search(r"pytest|nose|tox|coverage", text)):
            return name
    return ""


def django_runner(folder: Path) -> str:
    """The script that configures Django for a library's tests; "" if there is none."""
    texts = {one.file: text_of(folder / one.file) for one in declared(folder) if not one.task}
    plain = (one for one, text in texts.items() if _can_rely_on(text))
    return next((one for one in plain if re.search("(?:from|import) django", texts[one])), "")


def django_task(folder: Path) -> tuple[str, str]:
    """The file and the command line of the main task that starts Django's runner, or two ""."""
    commands = declared(folder)
    tasks: dict[tuple[str, str], list[str]] = {}
    for one in sorted(commands, key=lambda one: not TEST_TASK.fullmatch(one.task)):
        call = call_of(one.words)
        is_main = TEST_TASK.fullmatch(one.task) or one.task.startswith("job ")
        if is_main and one.words[0] == "pytest":
            return "", ""
        is_plain = not (one.needs_more or one.prefix or call.unknown or OUTSIDE.search(one.task))
        is_plain &= "DJANGO_SETTINGS_MODULE" not in one.variables.keys() - literal(one.variables)
        if is_main and is_plain and one.folder == "." and _is_django(one):
            words = [*call.paths, *(word for pair in call.options for word in pair)]
            step = f"python {DJANGO[one.words[0]]} {shlex.join(words)}"
            tasks.setdefault((one.file, one.task), []).append(step)
    return next(((file, " && ".join(steps)) for (file, _), steps in tasks.items()), ("", ""))


def other_runner(folder: Path, *, may_be_unknown: bool) -> tuple[str, str]:
    """The package and the command line of the only declared runner, unless it is a usual one."""
    commands = [one for one in declared(folder) if is_check(one.task, words=one.words)]
    programs = {canonical(one.words[0]) for one in commands if "sphinx" not in one.words[0]}
    if len(programs) != 1 or programs & {"pytest", "python", *DJANGO}:
        return "", ""
    (program,) = programs
    usable = [
        one
        for one in commands
        if canonical(one.words[0]) == program and one.folder == "."
        if TEST_TASK.fullmatch(one.task) or one.task.startswith("job ")
        if not (one.needs_more or one.prefix or OUTSIDE.search(f"{one.task} {one.words}"))
        if not re.search("[$`{]", str(one.words))
    ]
    if not usable or not (may_be_unknown or OTHER_RUNNER.fullmatch(program)):
        return "", ""
    own = ((manner_of(one), _verbatim(one)) for one in usable if one[:2] == usable[0][:2])
    steps = (manner.applied("python -m " * manner.is_module + line) for manner, line in own)
    return "twisted" if program == "trial" else program, " && ".join(steps)


def _verbatim(command: Command) -> str:
    return " ".join(
        one if re.fullmatch(r"[\w./*-]+", one) else shlex.quote(one) for one in command.words
    )


def _is_django(command: Command) -> bool:
    return command.words[0] in DJANGO and command.words[1:2] == ["test"]


def _inside(name: str, places: list[str]) -> bool:
    return any(one == "." or fnmatch(f"{name}/", f"{one}/*") for one in places)


def _is_named(name: str, patterns: list[str]) -> bool:
    return any(
        fnmatch(f"/{name}", f"*/{one}") if "/" in one else fnmatch(posixpath.basename(name), one)
        for one in patterns
    )


class Job(NamedTuple):
    """A job for Python code."""

    steps: list[str]  # its commands
    pytest: str  # how it starts pytest
    requirements: str  # names the packages that it has
    packages: set[str]  # those that it asks for
    env: dict[str, str]  # for its build


def _disable_plugins(job: Job, commands: list[Command]) -> None:
    """Those that all of the project's pytest commands disable: some tests may need the others."""
    own = (one for one in commands if one.words[0] == "pytest" and not OUTSIDE.search(one.task))
    lists = [{*call_of(one.words).values("-p")} for one in own]
    for name in sorted(set.intersection(*lists)) if lists else ():
        for at, step in enumerate(job.steps):
            is_new = re.fullmatch(r"no:[\w.-]+", name) and name not in step.split()
            if is_new and "pytest" in step.split():
                job.steps[at] += f" -p {name}"


def _below(command: Command) -> str:
    return f"{command.folder}/".removeprefix("./")


def _step(command: Command, job: Job) -> str:
    program, call = command.words[0], call_of(command.words)
    options = [word for pair in call.options for word in pair if word]
    start = "python" if program.endswith(".py") else "python -m"
    start = job.pytest if program == "pytest" else f"{start} {shlex.quote(program)}"
    expands = program in ("pytest", "doctest")  # the shell expands their patterns
    paths = (
        one if expands and re.fullmatch(r"[\w./*-]+", one) else shlex.quote(one)
        for one in call.paths
    )
    return " ".join((start, *paths, *map(shlex.quote, options)))


class Plan:
    """Extends the steps of jobs. `jobs`: by their folders, which are "" or end in "/"."""

    def __init__(self, top: Path, *, names: list[str], jobs: dict[str, Job]) -> None:
        self._top, self._jobs = top, jobs
        self._names = [one for one in names if not _NOT_OWN.search(one)]
        self._reached: _Reach = set()
        self._ignored: set[str] = set()
        self._origins: dict[tuple[str, str], Command] = {}  # by folder and step
        self._runs: list[tuple[Manner, _Reach]] = []
        for below, job in jobs.items():
            job.steps[0] = self._with_unittest(below, job) or job.steps[0]
            job.steps[:] = re.split(r" && (?=python (?:\S*manage|-m django))", job.steps[0])
            for step in job.steps:
                self._reached |= self._of_step(below, step)

    def _with_unittest(self, below: str, job: Job) -> str:
        """The step that replaces pytest where the project does not use it; "" if tests may be lost."""
        reach = self._of_step(below, job.steps[0]) if job.steps[0].startswith(job.pytest) else ()
        files = {name for _, name in reach}
        roots = {posixpath.relpath(self._import_root(one), below or ".") for one in files}
        if len(roots) != 1 or mentions_pytest(self._top, below=below, names=self._names):
            return ""
        start = posixpath.commonpath([posixpath.dirname(one) for one in files]) or "."
        inside = [one for one in self._names if _inside(one, [start])]
        packages = (self._text(one) for one in inside if one.endswith("__init__.py"))
        if files != {one for one in inside if re.search(r"(?:^|/)test\w*\.py$", one)}:
            return ""
        texts = [*map(self._text, files)]
        if not all(map(suits_unittest, texts)) or any("load_tests" in one for one in packages):
            return ""
        if not any(map(_CASE.search, texts)):
            return ""
        path, (root,) = posixpath.relpath(start, below or "."), roots
        is_top = path == root or (path in ("test", "tests") and not self._is_package(start, inside))
        top = [] if is_top else ["-t", root]
        return f"python -m unittest discover {shlex.join(['-s', path, *top])}"

    def _is_package(self, folder: str, files: list[str]) -> bool:
        """Whether a test folder is used as one, or would hide other modules on the import path."""
        code = [one for one in files if one.endswith(".py")]
        modules = {one.removeprefix(f"{folder}/")[:-3].partition("/")[0] for one in code}
        imported = self._imports({one for one in self._names if one.endswith(".py")})
        others = {one[:-3] for one in {*self._names} - {*code} if one.endswith(".py")}
        imported |= {part for one in others for part in one.split("/")} - {"__init__"}
        return bool(
            re.sub(r'(?s)""".*?"""|#[^\n]*|\s', "", self._text(f"{folder}/__init__.py"))
            or modules & {*imported, *sys.stdlib_module_names}
            or any(uses_package(self._text(one)) for one in code)
        )

    def take_over(self, setups: list[Setup]) -> list[Command]:
        """Returns the commands that may test more, but cannot be run."""
        main = [one for one in setups if one.is_main]
        unlisted = [one for below in self._jobs for one in self._use_declared_runner(below, main)]
        commands = [one for setup in setups for one in setup.commands]
        commands += [one for below in self._jobs for one in self._only_by_unittest(below)]
        for command in commands:
            self._add(command)
        for below, job in self._jobs.items():
            own = [one for one in commands if Path(one.folder) == Path(below)]
            self._ignore(below, own)
            job.steps.extend(self._suites(below))
            self._follow(below, setups)
            _disable_plugins(job, own)
        left = (one for one in commands if not self._is_copied(one))
        return [one for one in left if self._is_open(one) or not self._is_run(one)] + unlisted

    def _use_declared_runner(self, below: str, setups: list[Setup]) -> list[Command]:
        """In place of pytest, which was a guess. Returns the few tests that a script does not list."""
        job, own = self._jobs[below], (it for one in setups for it in one.commands)
        reach = self._of_step(below, job.steps[0]) if job.steps[0].startswith(job.pytest) else ()
        files = {name for _, name in reach}
        code = [one for one in self._names if not one.endswith((".md", ".rst"))]
        if any(self._use_scripts(below, one.commands, guessed=files) for one in setups):
            return []
        if not files or mentions_pytest(self._top, below=below, names=code):
            return []
        for command in (one for one in own if _below(one) == below):
            reached = {name for _, name in self._reach(command)}
            is_script = command.words[0].endswith(".py")
            named = re.findall(r"\w+", self._text(below + command.words[0])) if is_script else ()
            rest = sorted(one for one in files - reached if PurePosixPath(one).stem not in named)
            if not is_script:  # discovery also finds classes that inherit all their tests
                found = self._discovered(command, call_of(command.words))
                texts = {one: self._text(one) for one in rest if one in found}
                cases = (
                    it for it, one in texts.items() if "TestCase" in one or "def test" not in one
                )
                rest = sorted({*rest}.difference(cases))
            is_runner = reached.isdisjoint(files) or (
                files == {below + command.words[0]} and "unittest.main()" in self._text(*files)
            )
            if (
                (len(rest) < len(files) / 2 if is_script else not rest)
                and all(has_only_cases(self._text(one)) for one in files)
                and (command.words[0] == "unittest" or (is_script and is_runner))
                and self._can_run(command, below, reached)
            ):
                job.steps[0] = _step(command, job)
                self._origins[below, job.steps[0]] = command
                self._reached |= self._reach(command)
                return [Command(one, "", ".", ["unittest", one]) for one in rest]
        return []

    def _use_scripts(self, below: str, commands: list[Command], *, guessed: set[str]) -> bool:
        """Those of one task, if the other guessed files have no tests: they are the scripts' data."""
        scripts = {below + one.words[0]: one for one in commands if _below(one) == below}
        data = map(self._text, guessed - scripts.keys())
        if not set() < scripts.keys() < guessed or any(map(_SURE_TEST.search, data)):
            return False
        if commands[0].needs_more or any(_is_named(it, ["test_*", "*_test.py"]) for it in guessed):
            return False
        for name, one in scripts.items():
            text = self._text(name)
            if one.prefix or not ("unittest.main()" in text and has_only_cases(text)):
                return False
        job = self._jobs[below]
        job.steps[:1] = (_step(one, job) for one in scripts.values())
        for one in scripts.values():
            self._origins[below, _step(one, job)] = one
            self._reached |= self._reach(one)
        return True

    def _ignore(self, below: str, commands: list[Command]) -> None:
        """The files that the project keeps from pytest, or has for Python 2, may not even import."""
        job = self._jobs[below]
        if not job.steps[0].startswith(job.pytest) or (below, job.steps[0]) in self._origins:
            return
        plain = [one for one in commands if not one.prefix]
        places = [
            place
            for one in plain
            if one.words[0] == "pytest" and not one.needs_more
            for place in self._places(one, call_of(one.words).values("--ignore", "--ignore-glob"))
        ]
        run = {name for one in plain for _, name in self._reach(one)}
        files = {name for _, name in self._of_step(below, job.steps[0])}
        for name in sorted(files - run):
            twin = re.sub(r"\b(py|python)2/", r"\g<1>3/", name)
            if _inside(name, places) or (twin != name and twin in files):
                self._ignored.add(name)
                whole = (one for one in places if name.startswith(f"{one}/"))
                path = next((it for it in whole if not any(_inside(x, [it]) for x in run)), name)
                option = shlex.quote(f"--ignore={path.removeprefix(below)}")
                job.steps[0] += f" {option}" * (f" {option} " not in f"{job.steps[0]} ")

    def _is_copied(self, command: Command) -> bool:
        """Whether it starts another runner just as its job does."""
        job = self._jobs.get(_below(command))
        if job is None or command.prefix or command.words[0] == "pytest" or self._reach(command):
            return False
        return f" {_verbatim(command)} && " in f" {job.steps[0]} && "

    def _follow(self, below: str, setups: list[Setup]) -> None:
        """Run the job's steps as the project's strictest usual task does."""
        job = self._jobs[below]
        tasks = [
            setup._replace(commands=own)
            for setup in setups
            if not OUTSIDE.search(setup.task)
            if (own := [one for one in setup.commands if _below(one) == below and self._reach(one)])
        ]
        main = max(tasks, key=self._rank, default=Setup("", "", [], [], []))
        usual = manner_of(main.commands[0]) if tasks else Manner({}, [], [], False)
        if "the setting services" in main.others:  # other variables may select them
            kept = {name: one for name, one in usual.variables.items() if name[:6] == "PYTHON"}
            usual = usual._replace(variables=kept)
        job.env.update(self._for_build(main) if tasks else {})
        for at, step in enumerate(job.steps):
            origin = self._origins.get((below, step))
            manner = manner_of(origin) if origin and origin.task else usual
            self._runs.append(
                (manner, self._reach(origin) if origin else self._of_step(below, step))
            )
            job.steps[at] = step if "compileall" in step else manner.applied(step)
        called = {(one.file, part) for one in setups if one.is_main for part in one.others}
        more = (
            one
            for one in tasks
            if (one.file, f"the task {one.task}") in called and not one.installs
        )
        for one in (command for setup in (main, *more) for command in setup.commands):
            files = {name for _, name in self._reach(one)}
            if not self._is_run(one) and self._can_run(one, below, files):
                self._runs.append((manner_of(one), self._reach(one)))
                job.steps.append(manner_of(one).applied(_step(one, job)))

    def _rank(self, setup: Setup) -> tuple[int, ...]:
        manner = manner_of(setup.commands[0])
        variables = assignments(manner.variables | self._for_build(setup))
        is_full = not any(SWITCHES_OFF.search(one) for one in variables if one[:6] != "PYTHON")
        is_alone = "the setting services" not in setup.others
        settings = len(variables) + len(manner.python) + len(manner.options)
        return setup.is_main, is_alone, is_full, settings if setup.is_main else -settings

    def _for_build(self, setup: Setup) -> dict[str, str]:
        """The variables of its installs that a worker passes to the project's build."""
        pairs = sorted({pair for one in setup.installs for pair in one.variables.items()})
        names = [name for name, _ in pairs]
        read = read_by_build(names, folders=[self._top / setup.commands[0].folder])
        return literal(
            {
                name: one
                for name, one in pairs
                if name in read and names.count(name) == 1 and "$" not in one
            }
        )

    def _is_run(self, command: Command) -> bool:
        left, manner = self._reach(command), manner_of(command)
        if command.task and _below(command) not in self._jobs and not self._is_of_members(command):
            return False
        if not left:  # it selects among tests that run anyway
            return any(one.covers(manner) for one, _ in self._runs)
        alike = (reach for one, reach in self._runs if not command.task or one.covers(manner))
        return not left.difference(*alike)

    def _is_of_members(self, command: Command) -> bool:
        """Whether it is a bare `pytest` at a workspace's root that adds no settings or fixtures."""
        folder = self._top / command.folder
        texts = " ".join(text_of(folder / name) for name, _ in _SETTINGS)
        shared = (one for one in self._names if self._owner(one) is None)
        return (
            command.words == ["pytest"]
            and "[tool.uv.workspace]" in texts
            and not (command.needs_more or command.variables or any(folder.glob("*pytest.*")))
            and not re.search(r"\[(?:tool[.:])?pytest|ini_options", texts)
            and not any(one.endswith("conftest.py") for one in shared)
        )

    def passed_over(self, setups: list[Setup]) -> Iterator[tuple[str, str]]:
        """After `take_over`: the files of test tasks, each with a part that the jobs lack."""
        read = {(one.file, f"the task {one.task}") for one in setups if one.commands}
        for setup in setups if self._jobs else ():
            if setup.is_main or setup.is_unknown or any(map(self._is_run, setup.commands)):
                parts = ((setup.file, one) for one in (*self._lacking(setup), *setup.others))
                yield from (one for one in parts if one not in read)

    def _lacking(self, setup: Setup) -> Iterator[str]:
        users = setup.commands or setup.installs
        of_tests = {pair for one in users for pair in one.variables.items()}
        for command in (*setup.commands, *setup.installs):
            if (job := self._jobs.get(_below(command))) is None:
                continue
            is_install, steps = command not in setup.commands, " ".join(job.steps)
            built = read_by_build(command.variables, folders=[self._top / command.folder])
            for name, value in command.variables.items():
                is_kept = f"{assignments({name: value})[0]} " in steps and (name, value) in of_tests
                if job.env.get(name) != value and (not is_kept or (is_install and name in built)):
                    is_set = name in job.env or f" {name}=" in f" {steps}"
                    yield f"another use of {name}" if is_set else f"the variable {name}"
            if not is_install:
                call = call_of(command.words)
                given = call.options if command.words[0] == "pytest" else []
                for one in [it for it in given if it[0].startswith("--ignore")]:
                    if any(_inside(it, self._places(command, [one[1]])) for it in self._ignored):
                        given = [it for it in given if it != one]
                        yield f"the tests in {one[1]}, which it ignores"
                options = (
                    *python_options(command.wrappers),
                    *(shlex.join(filter(None, one)) for one in given),
                )
                if self._is_run(command):
                    yield from (*call.passed, *(one for one in options if one not in steps))
            elif re.match(r"(?:uv )?pip3? install", " ".join(command.words)):
                for before, word in pairwise(command.words[command.words.index("install") :]):
                    file = self._top / command.folder / word
                    wanted = listed_in(file) if text_of(file) else {named_in(word)[0]}
                    is_known = all(map(HARMLESS_PACKAGE.fullmatch, wanted - job.packages))
                    if word[:1].isalpha() and not (is_known or _PIP_VALUE.fullmatch(before)):
                        yield f"installing {word}"

    def _add(self, command: Command) -> None:
        below = _below(command)
        job, reach, call = self._jobs.get(below), self._reach(command), call_of(command.words)
        files = {name for _, name in reach - self._reached}
        if job is None or not files or not self._can_run(command, below, files):
            return
        is_whole = not call.values("-k", "-m", "--deselect") and "::" not in str(call.paths)
        if command.words[0] == "pytest" and is_whole:
            job.steps[:] = [
                one for one in job.steps if not set() < self._of_step(below, one) <= reach
            ]
        job.steps.append(_step(command, job))
        self._origins[below, job.steps[-1]] = command
        self._reached |= reach

    def _can_run(self, command: Command, below: str, files: set[str]) -> bool:
        if command.needs_more or self._is_open(command) or _is_django(command):
            return False
        if literal(command.variables) != command.variables:
            return False
        if command.task and OUTSIDE.search(f"{command.task} {command.words}"):
            return False
        if any(self._owner(one) != below for one in files):
            return False
        script = self._text(self._test_module(command) or below + command.words[0])
        needs_argument = {*re.findall(r"\bargv(\[1\])?", script)} == {"[1]"}
        is_guess = not command.task and "IndexError" not in script
        if not _can_rely_on(script) or (needs_argument and is_guess):
            return False
        known = {part for one in self._names if one.endswith(".py") for part in one[:-3].split("/")}
        known |= {*re.findall(r"\w+", self._jobs[below].requirements.lower().replace("-", "_"))}
        known |= self._imports({one for _, one in self._reached if self._owner(one) == below})
        others = self._imports(files) - {"pytest", *known, *sys.stdlib_module_names}
        return all(provides(self._jobs[below].packages, module=one) for one in others)

    def _is_open(self, command: Command) -> bool:
        """Whether it is unknown what the command tests."""
        program, call = command.words[0], call_of(command.words)
        if command.prefix or call.unknown:
            return True
        if program == "pytest" and call.values("-m") and "-m" in dict(self._defaults(command)):
            return True  # it may select what the settings leave out
        if program in ("pytest", "doctest"):
            places = self._places(command, call.paths or ["."])
            return not all(any(_inside(name, [one]) for name in self._names) for one in places)
        return not self._reach(command)

    def _of_step(self, below: str, step: str) -> _Reach:
        words = shlex.split(re.sub(r"^python (?:-m )?", "", step))
        return self._reach(Command("", "", below or ".", words))

    def _reach(self, command: Command) -> _Reach:
        program, call = command.words[0], call_of(command.words)
        if program == "pytest":
            return self._by_pytest(command, call)
        if program == "unittest":
            return self._by_unittest(command, call)
        if program == "doctest":
            return {("doctest", one) for one in self._files(command, call.paths)}
        if _is_django(command):
            labels = [one.replace(".", "/").strip("/") or "." for one in call.paths[1:]] or ["."]
            labels += [posixpath.join(posixpath.dirname(program), one) for one in labels]
            files = self._files(command, [*labels, *(f"{one}.py" for one in labels)])
            tests = {("test", one) for one in files if _is_named(one, ["test*.py"])}
            return {(f"django {call.options}", posixpath.normpath(command.folder)), *tests}
        module = self._test_module(command)
        file = module or self._places(command, [program])[0]
        if file not in self._names or not file.endswith(".py") or program == "setup.py":
            return set()
        text = self._text(file)
        if _CASE.search(text) and not _OWN_MAIN.search(text):
            return {("test", file)}
        is_runner = module or re.search("unittest|doctest|pytest|django|assert ", text)
        more = self._by_unittest(command, Call([], [], [])) if "django" in text else set()
        return {("script", file), *more} if is_runner else set()

    def _test_module(self, command: Command) -> str:
        """The file of `python -m package.tests`, or ""."""
        path = command.words[0].replace(".", "/") if TEST_MODULE.fullmatch(command.words[0]) else ""
        files = [
            top + path + end for top in ("", "src/") for end in (".py", "/__main__.py") if path
        ]
        return next((one for one in self._places(command, files) if one in self._names), "")

    def _by_pytest(self, command: Command, call: Call) -> _Reach:
        call = call._replace(options=self._defaults(command) + call.options)
        overrides = (one.partition("=") for one in call.values("-o"))
        settings = self._settings(command) | {key: value.split() for key, _, value in overrides}
        paths = call.paths or settings.get("testpaths", [])
        ignored = self._places(command, call.values("--ignore", "--ignore-glob"))
        skipped = [f"*{one}" for one in settings.get("norecursedirs", []) if one[:1] != "."]
        given, reach = self._places(command, paths), _Reach()
        ignored = [one for one in ignored + skipped if not any(_inside(x, [one]) for x in given)]
        for name in self._files(command, paths) or self._files(command, ["."]):
            is_given = any(
                fnmatch(name, one) and name.count("/") == one.count("/") for one in given
            )
            if _inside(name, ignored):
                continue
            if name.endswith(".py"):
                patterns = settings.get("python_files", ["test_*.py", "*_test.py"])
                if is_given or _is_named(name, patterns):
                    reach.add(("test", name))
                if call.values("--doctest-modules") and ">>>" in self._text(name):
                    reach.add(("doctest", name))
                if call.values("--doctest-modules") and not re.search(
                    r"\btest|conftest|setup", name
                ):
                    reach.add(("import", name))
            elif is_given or _is_named(name, call.values("--doctest-glob") or ["test*.txt"]):
                reach |= {("doctest", name)} if ">>>" in self._text(name) else set()
        if call.values("-k", "-m") != [v for k, v in self._defaults(command) if k in ("-k", "-m")]:
            return {(str(call), name) for _, name in reach - self._reached}  # only a part of each
        return reach

    def _discovered(self, command: Command, call: Call) -> list[str]:
        if call.paths[:1] in ([], ["discover"]):
            start = (call.values("-s") or call.paths[1:] or ["."])[:1]
            patterns = [*(call.values("-p") or call.paths[2:3] or ["test*.py"]), "__init__.py"]
            (root,) = self._places(command, start)
            found = (one for one in self._files(command, start) if _is_named(one, patterns))
            return [one for one in found if _inside(root, [self._import_root(one)])]
        modules = [one.removesuffix(".py").replace(".", "/") for one in call.paths]
        return self._files(command, [f"{one}.py" for one in modules])

    def _by_unittest(self, command: Command, call: Call) -> _Reach:
        files = self._discovered(command, call)
        ways = (("test", _CASE), ("load_tests", _LOADS))
        return {(way, one) for one in files for way, mark in ways if mark.search(self._text(one))}

    def _only_by_unittest(self, below: str) -> Iterator[Command]:
        """Commands for `load_tests`, and for files whose names pytest passes over."""
        plain = Command("", "", posixpath.normpath(below), ["unittest"])
        for name in sorted({one for _, one in self._reach(plain) | self._reached}):
            path, text = PurePosixPath(name.removeprefix(below)), self._text(name)
            is_missed = _CASE.search(text) and re.match("test[^_]", path.name)
            if self._owner(name) == below and (is_missed or _LOADS.search(text)):
                root = posixpath.relpath(self._import_root(name), plain.folder)
                words = ["discover", "-s", str(path.parent), "-t", root]
                if path.name != "__init__.py":
                    words = [str(path)] if root == "." else [*words, "-p", path.name]
                yield Command(name, "", plain.folder, ["unittest", *words], "django" in text)

    def _suites(self, below: str) -> Iterator[str]:
        """The step for the doctests that `test_suite()` returns, which pytest discards."""
        names = []
        for name in sorted(one for way, one in self._reached if way == "test"):
            text, path = self._text(name), name.removeprefix(below).removeprefix("src/")
            is_missed = "doctest" in text and _SUITE.search(text) and not _LOADS.search(text)
            if is_missed and self._owner(name) == below:
                names.append(f"{path.removesuffix('.py').replace('/', '.')}.test_suite")
        if names:
            yield f"python -m unittest {shlex.join(names)}"

    def _settings(self, command: Command) -> dict[str, list[str]]:
        for name, section in _SETTINGS:
            text = self._text(f"{command.folder}/{name}")
            with contextlib.suppress(*UNREADABLE):
                document = tomllib.loads(text) if name.endswith(".toml") else sections(text)
                if found := table(document, *section.split(".")):
                    return {
                        key: [*map(str, one)] if isinstance(one, list) else shlex.split(str(one))
                        for key, one in found.items()
                        if key in ("addopts", "testpaths", "python_files", "norecursedirs")
                    }
        return {}

    def _defaults(self, command: Command) -> list[tuple[str, str]]:
        return call_of(["pytest", *self._settings(command).get("addopts", [])]).options

    def _import_root(self, name: str) -> str:
        parents = PurePosixPath(name).parents
        return str(next((one for one in parents if f"{one}/__init__.py" not in self._names), "."))

    def _places(self, command: Command, paths: list[str]) -> list[str]:
        joined = (posixpath.join(command.folder, one.partition("::")[0]) for one in paths)
        return [*map(posixpath.normpath, joined)]

    def _files(self, command: Command, paths: list[str]) -> list[str]:
        places = self._places(command, paths)
        return [one for one in self._names if _inside(one, places)]

    def _owner(self, name: str) -> str | None:
        return max(filter(name.startswith, self._jobs), key=len, default=None)

    def _imports(self, files: set[str]) -> set[str]:
        sources = (self._text(one) for one in files if one.endswith(".py"))
        return {one for source in sources for one in _IMPORT.findall(source)}

    def _text(self, name: str) -> str:
        return text_of(self._top / name)
