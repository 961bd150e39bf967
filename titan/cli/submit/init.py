"""`titan init`: a first pipeline that runs."""

from __future__ import annotations

import json
import os
import re
import shlex
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

import click
import yaml

from titan.cli import output
from titan.cli.submit.init_declared import (
    Command,
    automation,
    is_check,
    setups,
    targets_from,
    text_of,
)
from titan.cli.submit.init_environment import (
    TEST_NAMES,
    own_lists,
    scalar,
    with_pytest,
)
from titan.cli.submit.init_gaps import gaps, requested
from titan.cli.submit.init_git import above_test_data, send_repository
from titan.cli.submit.init_parts import (
    COLLECTED,
    COMPILE,
    IGNORE,
    IMPORT_ALL,
    NO_PROJECT,
    REPLACE,
    Part,
    declaration_in,
    folder_argument,
    load_check,
    makefile_in,
    parts_in,
    tests_among,
    undeclared_part,
)
from titan.cli.submit.init_settings import (
    assignments,
    in_warning,
    literal,
    python_options,
    without_secrets,
)
from titan.cli.submit.init_tests import (
    Job,
    Plan,
)
from titan.cli.text import Styled
from titan.errors import UserError
from titan.limits import BUNDLE_FILES_MAX
from titan.project.environment import (
    DECLARING_FILES,
    Declaration,
    table,
)
from titan.project.ignore import walk
from titan.project.layout import is_no_project
from titan.project.outside_packages import needed_above
from titan.spec.environments import EnvironmentSpec

FILE: Final = "pipeline.yaml"
_TEXT: Final = """\
# titan run pipeline.yaml
# titan run pipeline.yaml --param who=moon

edition: 2
name: first
parameters: {who: world}

jobs:
  - id: count
    command: ls | wc -l > $TITAN_OUTPUT      # sets the output, which downstream jobs can use

  - id: greet
    depends_on: count
    command: echo "hello ${{ params.who }}, this folder holds ${{ outputs.count }} files"

  - id: square                               # one job per item, in parallel
    foreach: [1, 2, 3]
    command: echo $(( ${{ item }} * ${{ item }} )) > $TITAN_OUTPUT

  - id: report                               # runs a script or program from this folder
    depends_on: [greet, square]
    file: report.py
    args: ["${{ outputs.square }}"]
"""
_SCRIPT: Final = """\
import json
import sys

print("the squares add up to", sum(json.loads(sys.argv[1])))
"""
_FILES: Final = {FILE: _TEXT, "report.py": _SCRIPT}


@click.command()
@click.argument("folder", default=".", type=click.Path(file_okay=False, path_type=Path))
def init(*, folder: Path) -> None:
    """Create a pipeline for a project, or an example.

    Writes pipeline.yaml to FOLDER, by default the current folder. For a Python, conda, Node.js,
    dbt or Make project, the pipeline installs its dependencies and runs its tests. Subfolders are
    searched too. Elsewhere, it is an example with a script, report.py.

    \b
    Examples:
      titan init
      titan init my-project
    """
    file, member = FILE, ""
    if folder.is_dir() and (top := _top_of(folder.resolve())) != folder.resolve():
        member = f"{folder.resolve().relative_to(top)}/"
        file, folder = f"pipeline-{Path(member).name}.yaml", Path(os.path.relpath(top))
        output.say(f"{member} needs files beside it, so its pipeline is above them", err=True)
    detected = pipeline_for(folder, member=member, file=file) if folder.is_dir() else None
    files = _FILES if detected is None else {file: detected.text}
    if there := [name for name in files if (folder / name).exists()]:
        raise UserError(
            f"{folder / there[0]} already exists", hint="use a new folder: titan init FOLDER"
        )
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (folder / name).write_text(text)
    if detected is not None:
        output.say(f"found {detected.found}", err=True)
        send_repository(folder, pipeline=detected.text)
    elif any(one.name not in files and one.name[0] != "." for one in folder.iterdir()):
        output.say("found no known project, so the example runs none of your code", err=True)
    output.say(f"wrote {' and '.join(str(folder / name) for name in files)}", err=True)
    output.say("run it: ", Styled(f"titan run {folder / next(iter(files))}", "bold"))


# The first pipeline of an existing project: install what it declares, and run its tests.


_RUNS_MEMBERS: Final = re.compile(r"workspaces|-ws\b| -r\b|--recursive|turbo|lerna|\bnx ")
_NODE_TEST: Final = re.compile(r'"test" *: *"(?!.*no test specified)((?:[^"\\]|\\.)*)')
_FOREIGN: Final = re.compile(r"(?:templates?|vendor|third[-_]party|[^/]*\{\{[^/]*)/")
_OF_OTHER_LANGUAGE: Final = re.compile(
    r"(?:^|/)(?:go\.mod|pom\.xml|build\.gradle(?:\.kts)?|Cargo\.toml|composer\.json|mix\.exs"
    r"|Makefile\.PL|[^/]+\.(?:csproj|gemspec))$"
)
_UNDECLARED: Final = Declaration(
    kind="requirements", file="", folder=".", files={}, pyproject={}, is_package=False
)
_SCRIPT_LINES_MAX: Final = 10  # that comments quote
_BY_MEMBER: Final = re.compile(r"\bcd .*uv sync|uv (?:sync|run) .*--package\b")


class Detected(NamedTuple):
    """`found`: the files that were recognized. `text`: the pipeline."""

    found: str
    text: str


def _top_of(folder: Path) -> Path:
    """The folder that holds this project, and the user's packages and data that it and its tests need."""
    if (declaration := declaration_in(folder)) is None:
        return folder
    extras = table(declaration.pyproject, "project", "optional-dependencies")  # tests may need any
    wanted = EnvironmentSpec(extras=(*TEST_NAMES, *extras), groups=TEST_NAMES)
    top, siblings = needed_above(folder, declaration, wanted=wanted)
    tops = (top if siblings else folder, above_test_data(folder))
    return min((one for one in tops if not is_no_project(one)), default=folder)


def pipeline_for(folder: Path, *, member: str = "", file: str = FILE) -> Detected | None:
    """None if the folder is no known kind of project. `member`: only this subfolder, ending in "/"."""
    missing: list[str] = []
    files = islice(walk(folder, missing=missing), BUNDLE_FILES_MAX)
    names = [name for name, _ in files if "/." not in f"/{name}"]
    if missing:
        output.say(
            f"warning: git submodules are not initialized: {output.some(missing)}; before you run the "
            "pipeline, run `git submodule update --init --recursive`, or list them in .titanignore",
            err=True,
        )
    parts: list[Part] = []
    for below in [member] if member else _project_folders(names):
        covered = {one.kind for one in parts if below.startswith(one.below)}
        parts += parts_in(folder, below, names=names, covered=covered)
        if "python" in covered and any(
            COLLECTED.search(one) for one in names if one.startswith(below)
        ):
            parts = _with_own_tests(folder, below, parts, names=names)
        elif "python" in covered and _stands_alone(folder, below, names=names):
            parts += parts_in(folder, below, names=names, covered={"dbt", "node"})
    others = tuple(one.below for one in parts if one.kind == "python")
    if not member and all(one.below for one in parts):
        foreign = (_FOREIGN.match(one) for one in names if COLLECTED.search(one))
        others += tuple(sorted({one[0] for one in foreign if one}))
        rest = [name for name in names if not name.startswith(others)]
        parts[:0] = filter(None, [undeclared_part(folder, rest, without=others)])
    parts = [one if one.id else _untested(folder, one, names, beside=others) for one in parts]
    if not (parts := [one for one in parts if one.id]):
        return None
    parts, left, passed = _with_declared(folder, parts, names=names, member=member)
    left += _other_node_tests(folder, names, parts, below=member)
    parts = [_with_members(one, parts, names=names) for one in parts]
    name = (
        re.sub(r"[^A-Za-z0-9._-]+", "-", (folder / member).resolve().name).strip("-._")[:60]
        or "project"
    )
    lines = [
        f"# titan run {file}",
        *_name_left(left),
        *_name_passed(passed),
        *_name_gaps(folder, parts, names=names),
        "",
        "edition: 2",
        f"name: {json.dumps(name)}",
        "",
        "jobs:",
    ]
    ids: set[str] = set()
    for part in parts:
        tail = re.sub(r"^\w*(?=\W+\w)", "", part.below[-41:]) if part.below[40:] else part.below
        base = "-".join(re.findall(r"[A-Za-z0-9_]+", f"{tail} {part.id}"))
        job = f"{base}-{len(ids)}" if base in ids else base
        ids.add(job)
        if part.comment == REPLACE:
            output.say(f"warning: job {job} has no tests to run, so replace its command", err=True)
        command = (
            f"cd {folder_argument(part.below)} && {part.command}" if part.below else part.command
        )
        fields = (*part.fields, f"command: {scalar(command)}{part.comment}")
        lines += [f"  - id: {job}", *(f"    {line}" for line in fields)]
    if untested := _other_projects(names, parts, below=member):
        output.say(f"warning: no job tests {output.some(untested)}; add your own", err=True)
    found = " and ".join(part.below + part.found for part in parts)
    own = declaration_in(folder / member, top=folder)
    if own and not all(any(one in str(part.fields) for part in parts) for one in own.passed_over):
        output.say(f"note: {own.note}", err=True)
    return Detected(found, "\n".join(lines) + "\n")


def _stands_alone(top: Path, below: str, *, names: list[str]) -> bool:
    """Whether a project inside another has its own code and lock file."""
    is_locked = any((top / below / f"{one}.lock").is_file() for one in ("uv", "poetry", "pdm"))
    return is_locked and any(_is_code(one) for one in names if one.startswith(below))


def _other_projects(names: list[str], parts: list[Part], *, below: str) -> list[str]:
    """The declarations of other languages' projects, unless a Makefile or Python package builds them."""
    builders = tuple(one.below for one in parts if one.command.split()[:1] == ["make"])
    own = {one.below for one in parts}
    found = (one for one in names if _OF_OTHER_LANGUAGE.search(one) and one.startswith(below))
    return [
        one
        for one in found
        if not (one.startswith(builders) or NO_PROJECT.search(one))
        and not (one.endswith("Cargo.toml") and one.removesuffix("Cargo.toml") in own)
    ]


def _with_declared(
    top: Path, parts: list[Part], *, names: list[str], member: str
) -> tuple[list[Part], list[Command], list[tuple[str, str]]]:
    """The jobs with the project's test commands, those that none runs, and what else they lack."""
    made = {one.below for one in parts if one.command.startswith("make ")}
    own = {one.below: one for one in parts if one.kind == "python" and one.below not in made}
    jobs: dict[str, Job] = {}
    for below, part in own.items():
        declaration = declaration_in(top / below, top=top)
        pytest = "pytest" if part.command.startswith("pytest") else "python -m pytest"
        known = requested(
            top, below=below, declaration=declaration or _UNDECLARED, fields=part.fields
        )
        jobs[below] = Job(
            [part.command], pytest, f"{part.fields} {_required(declaration)}", known, {}
        )
    tasks = []
    for below in sorted({"", *(part.below for part in parts)}):
        for setup in setups(top, below=below):
            inside = (one for one in setup.commands if f"{one.folder}/".startswith(member))
            commands = [one for one in inside if is_check(one.task, words=one.words)]
            is_made = setup.file.endswith("akefile") and setup.task in _made(top, below, parts)
            is_made |= any(it.command == f"bash -e {setup.file[len(it.below) :]}" for it in parts)
            if not is_made and (commands or (not setup.commands and below.startswith(member))):
                tasks.append(setup._replace(commands=commands))
    plan = Plan(top, names=names, jobs=jobs)
    left = plan.take_over(tasks)
    parts = [
        _with_job(top, one, jobs[one.below]) if one is own.get(one.below) else one for one in parts
    ]
    return parts, left, [*dict.fromkeys(plan.passed_over(tasks))]


def _with_job(top: Path, part: Part, job: Job) -> Part:
    part = _with_steps(top, part, job.steps)
    return part._replace(fields=[*part.fields, f"env: {json.dumps(job.env)}"]) if job.env else part


def _made(top: Path, below: str, parts: list[Part]) -> set[str]:
    """The targets of the folder's Makefile that its jobs may run."""
    script = _NODE_TEST.search(text_of(top / below / "package.json"))
    own = (one.command for one in parts if one.below == below)
    words = " ".join(re.findall("make (.*)", "\n".join((*own, script[1] if script else ""))))
    makefile = makefile_in(top / below)
    return targets_from(makefile, words.split()) if makefile else set()


def _required(declaration: Declaration | None) -> str:
    """A text that names the packages that every environment of the project has."""
    if declaration is None:
        return ""
    lists = [declaration.files.get(one, b"") for one in own_lists(declaration)]
    tables = (table(declaration.pyproject, *one) for one in (["project"], ["tool", "poetry"]))
    return f"{b' '.join(lists).split()} {[one.get('dependencies') for one in tables]}"


def _with_steps(top: Path, part: Part, steps: list[str]) -> Part:
    if (command := " && ".join(steps)) == part.command:
        return part
    is_unittest = " -m unittest" in steps[0] and "pytest" not in command
    declaration = declaration_in(top / part.below, top=top)
    is_same = part.id == "test" and "pytest" not in command
    if declaration and (is_unittest or not ("pytest" in part.command or is_same)):
        fields = with_pytest(
            top / part.below, declaration, below=part.below, adds_pytest=not is_unittest
        )
        part = part._replace(fields=fields)
    return part._replace(id="test", command=command, comment="")


def _with_members(part: Part, parts: list[Part], *, names: list[str]) -> Part:
    """Also compile the projects inside this one that have no job: its tests may not import them."""
    if part.kind != "python" or "compileall" in part.command:
        return part
    inner = (one.below for one in parts if one.kind == "python")
    tested = tuple(one for one in inner if not part.below.startswith(one))
    code = [one for one in names if _is_code(one) and not one.startswith(tested)]
    members = [
        folder_argument(one.removeprefix(part.below))
        for one in _project_folders(names)
        if one != part.below and one.startswith(part.below)
        if f"{one}pyproject.toml" in names or f"{one}setup.py" in names
        if any(name.startswith(one) for name in code)
    ]
    command = f"{COMPILE} {' '.join(members)} && {part.command}"
    return part._replace(command=command) if members else part


def _is_code(name: str) -> bool:
    is_tool = re.search(r"(?:^|/)(?:scripts/|(?:setup|conftest|noxfile|duties)\.py)", name)
    return name.endswith(".py") and not is_tool and not NO_PROJECT.search(name)


def _other_node_tests(
    top: Path, names: list[str], parts: list[Part], *, below: str
) -> list[Command]:
    """The test scripts of packages that the pipeline passes over."""
    folders = _project_folders(names)
    scripts = {one: _NODE_TEST.findall(text_of(top / one / "package.json")) for one in folders}
    own = {
        one.below: f"{one.command} {scripts.get(one.below)}" for one in parts if one.kind == "node"
    }
    recursive = tuple(one for one, command in own.items() if _RUNS_MEMBERS.search(command))
    return [
        Command(f"{one}package.json", "test", one, script[:1])
        for one, script in scripts.items()
        if script and one.startswith(below) and not (one in own or one.startswith(recursive))
    ]


def _name_left(commands: list[Command]) -> list[str]:
    """Warn of these commands, and return the comments that name them."""
    if files := [*dict.fromkeys(one.file for one in commands)]:
        text = f"no job runs a test command of {output.some(files)}, which may test more"
        output.say(f"warning: {text}; see the comments in the pipeline", err=True)
    lines = []
    for file in files:
        shown = [*dict.fromkeys(_shown(one) for one in commands if one.file == file)]
        shown = (
            ["the whole script"] if file.endswith(".sh") and shown[_SCRIPT_LINES_MAX:] else shown
        )
        lines += [without_secrets(f"# Not run, from {file}: {one}") for one in shown]
    return lines


def _shown(command: Command) -> str:
    variables = dict.fromkeys(command.variables, "...") | literal(command.variables)
    words = (
        []
        if command.folder in (".", "") or command.folder[-1] == "/"
        else ["cd", command.folder, "&&"]
    )
    if options := [] if command.prefix else [*python_options(command.wrappers)]:
        options = ["python", *options, *["-m"] * (not command.words[0].endswith(".py"))]
    given = f" (with {' '.join(assignments(variables))})" if variables else ""
    return " ".join((*words, *command.prefix, *options, *command.words)) + given


def _name_passed(passed: list[tuple[str, str]]) -> list[str]:
    """The same for the other parts of test tasks, each with its file."""
    lines = []
    for file in dict(passed):
        parts = [without_secrets(one) for source, one in passed if source == file]
        if named := "; ".join(dict.fromkeys(filter(None, map(in_warning, parts)))):
            output.say(f"warning: passed over in {file}: {named}", err=True)
        lines += [f"# Passed over, from {without_secrets(file)}: {one}" for one in parts]
    return lines


def _name_gaps(top: Path, parts: list[Part], *, names: list[str]) -> list[str]:
    """The same for what the environments of test jobs lack."""
    found: dict[str, list[str]] = {}
    for part in (one for one in parts if one.kind == "python" and one.id == "test"):
        below = part.below
        own = declaration_in(top / below, top=top) or _UNDECLARED
        tasks = [
            one for home in sorted({"", below}) for one in setups(top, below=home) if one.is_main
        ]
        has_code = any(
            _is_code(one) and not COLLECTED.search(one) for one in names if one.startswith(below)
        )
        for gap in gaps(
            top, below=below, declaration=own, fields=part.fields, tasks=tasks, has_code=has_code
        ):
            found.setdefault(gap, []).append(below)
    lines = [
        without_secrets(f"in {output.some(at)}: " * all(at) + gap) for gap, at in found.items()
    ]
    for line in lines:
        output.say(f"warning: {line}", err=True)
    return [f"# Warning: {one}" for one in lines]


def _with_own_tests(top: Path, below: str, parts: list[Part], *, names: list[str]) -> list[Part]:
    """Give a project inside another its own job: the outer one's settings may pass over its tests."""
    outer = next(one for one in parts if one.kind == "python" and below.startswith(one.below))
    if outer.id == "test" and not _may_reach(top, outer, below=below):
        return parts + parts_in(top, below, names=names, covered={"dbt", "node"})
    words = [*shlex.split(outer.command), IGNORE + below.removeprefix(outer.below)]
    own = parts_in(top, below, names=names, covered={"dbt", "node"}) if "pytest" in words else []
    if not own:
        return parts
    around = declaration_in(top / outer.below, top=top)
    paths = {name.rpartition("/")[0] + "/" for name in around.files} if around else set()
    is_installed = not paths.isdisjoint((below, below.removeprefix(outer.below)))
    if is_installed and not any((top / below).glob("*.lock")):  # the outer lock file applies
        own = [own[0]._replace(fields=_of_member(top, own[0], outer=outer))]
    ignored = tuple(one.removeprefix(IGNORE) for one in words if one.startswith(IGNORE))
    inside = (one.removeprefix(outer.below) for one in names if one.startswith(outer.below))
    has_tests = tests_among([one for one in inside if not one.startswith(ignored)]) is not None
    # Without an ID it is no job, but still stands for the projects below it.
    rest = outer._replace(id=outer.id if has_tests else "", command=shlex.join(words))
    return [rest if one is outer else one for one in parts] + own


def _may_reach(top: Path, outer: Part, *, below: str) -> bool:
    """Whether the job may run the tests in this folder: with pytest, or by a runner that names it."""
    if "pytest" in outer.command:
        return True
    folder, script = top / outer.below, re.match(r"python (\S+\.py)", outer.command)
    runner = (
        makefile_in(folder) if outer.command.startswith("make ") else script and folder / script[1]
    )
    words = re.findall(r"[\w.-]+", text_of(runner)) if runner else []
    return Path(below).name in words


def _of_member(top: Path, member: Part, *, outer: Part) -> list[str]:
    """Its fields. With the packages of its siblings, it would pass without declaring what it imports."""
    scripts, own = automation(top, below=outer.below), declaration_in(top / member.below, top=top)
    name = own and table(own.pyproject, "project").get("name")
    is_alone = _BY_MEMBER.search(scripts) and "--all-packages" not in scripts
    if not (name and is_alone and "all_packages" in outer.fields[0]):
        extras = table(yaml.safe_load(member.fields[0]), "environment").get("extras")
        shared = table(yaml.safe_load(outer.fields[0]), "environment")
        if not (extras and shared.get("all_packages")):
            return outer.fields
        both = [*dict.fromkeys((*shared.get("extras", ()), *extras))]
        return [f"environment: {json.dumps({**shared, 'extras': both})}", *outer.fields[1:]]
    chosen = {**table(yaml.safe_load(member.fields[0]), "environment"), "package": [name]}
    chosen["from"] = outer.below[:-1] or "auto"
    return [f"environment: {json.dumps(chosen)}", *member.fields[1:]]


def _untested(top: Path, outer: Part, names: list[str], *, beside: tuple[str, ...]) -> Part:
    """A project whose tests all have jobs of their own gets one for its other code, if it has any."""
    tested = tuple(one for one in beside if not outer.below.startswith(one))
    rest = (one for one in names if one.startswith(outer.below) and not one.startswith(tested))
    sources = [one.removeprefix(outer.below) for one in rest if one.endswith(".py")]
    declaration = declaration_in(top / outer.below, top=top)
    command = "" if declaration is None else load_check(sources, declaration)
    if not command or not (IMPORT_ALL in command or any(map(_is_code, sources))):
        return outer
    return outer._replace(id="main", command=command, comment=REPLACE)


def _project_folders(names: list[str]) -> list[str]:
    """The top, "", and the folders that may be projects, which end in "/". Outer ones come first."""
    marks = (*DECLARING_FILES, "package.json", "dbt_project.yml")
    paths = (name.rpartition("/") for name in names if not NO_PROJECT.search(name))
    return sorted({"", *(folder + slash for folder, slash, file in paths if file in marks)})
