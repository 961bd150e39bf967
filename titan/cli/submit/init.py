"""`titan init`: a first pipeline that runs."""

from __future__ import annotations

import os
import re
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

import click

from titan.cli import output
from titan.cli.submit.init_jobs import MAKEFILES, TEST_NAMES, StarterJob, declaration_in, jobs_in
from titan.cli.text import Styled
from titan.errors import UserError
from titan.limits import BUNDLE_FILES_MAX
from titan.pipeline_file.written_form import to_yaml
from titan.project.environment import DECLARING_FILES
from titan.project.ignore import walk
from titan.project.layout import is_no_project
from titan.project.outside_packages import needed_above
from titan.spec import editions
from titan.spec.environments import EnvironmentSpec
from titan.spec.file_names import readable

FILE: Final = "pipeline.yaml"
_TEXT: Final = """\
# titan run pipeline.yaml
# titan run pipeline.yaml --param who=moon

edition: 3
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
_PROJECT_FILES: Final = (*DECLARING_FILES, "package.json", "dbt_project.yml")
# These may say how the project is tested, but Titan does not interpret them.
_OTHER_FILES: Final = (
    *MAKEFILES,
    *("tox.ini", "tox.toml", "noxfile.py", "justfile", "Taskfile.yml", ".gitlab-ci.yml"),
    *("Pipfile", "pixi.toml", "Cargo.toml", "go.mod", "pom.xml", "build.gradle", "CMakeLists.txt"),
)
_NOT_SEARCHED: Final = re.compile(
    r"(?:^|/)(?:\.[^/]*|docs?|examples?|templates?|tests?|vendor|node_modules|[^/]*\{\{[^/]*)/"
)
_NAME_CHARS_MAX: Final = 60


class Detected(NamedTuple):
    """A project's pipeline as text, its jobs by ID, and the project files that no job comes from."""

    text: str
    jobs: dict[str, StarterJob]
    passed_over: list[str]


@click.command()
@click.argument("folder", default=".", type=click.Path(file_okay=False, path_type=Path))
def init(*, folder: Path) -> None:
    """Create a pipeline for a project, or an example.

    Writes pipeline.yaml to FOLDER, by default the current folder. For a Python, conda, Node.js,
    dbt or Make project, the pipeline installs its dependencies and runs its usual test command. If
    FOLDER is no project, its subfolders are searched. Without any project, the pipeline is an example
    with a script, report.py.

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
        (folder / name).write_text(text, encoding="utf-8")
    if detected is not None:
        _report(detected)
    elif any(one.name not in files and one.name[0] != "." for one in folder.iterdir()):
        output.say("found no known project, so the example runs none of your code", err=True)
    output.say(f"wrote {' and '.join(str(folder / name) for name in files)}", err=True)
    output.say("run it: ", Styled(f"titan run {folder / next(iter(files))}", "bold"))


def _report(detected: Detected) -> None:
    output.say(f"found {output.some([job.source for job in detected.jobs.values()])}", err=True)
    for name, job in detected.jobs.items():
        if job.is_placeholder:
            output.say(f"found no tests for job {name}, so replace its command", err=True)
    if detected.passed_over:
        names = output.some([readable(name) for name in detected.passed_over])
        output.say(f"passed over {names}; add jobs for any other tests there", err=True)


def _top_of(folder: Path) -> Path:
    """Return the folder that holds this project and the local packages that it depends on."""
    if (declaration := declaration_in(folder)) is None:
        return folder
    wanted = EnvironmentSpec(extras=TEST_NAMES, groups=TEST_NAMES)
    top, siblings = needed_above(folder, declaration, wanted=wanted)
    return top if siblings and not is_no_project(top) else folder


def pipeline_for(folder: Path, *, member: str = "", file: str = FILE) -> Detected | None:
    """Build the pipeline of a folder, or only of its subfolder `member`, which ends in "/".

    Returns None if there is no known kind of project.
    """
    files = islice(walk(folder, missing=[]), BUNDLE_FILES_MAX)
    names = [name for name, _ in files if name.startswith(member)]
    searched = [name for name in names if not _NOT_SEARCHED.search(name)]
    projects = [member] if member else _project_folders(searched)
    jobs: dict[str, StarterJob] = {}
    used: set[str] = set()
    for below in projects:
        inside = [name.removeprefix(below) for name in names if name.startswith(below)]
        for job in jobs_in(folder, below, names=inside):
            job_id = _as_name(below + job.id)
            job_id += f"-{len(jobs)}" if job_id in jobs else ""
            jobs[job_id] = job._replace(source=below + job.source)
            used.add(below + job.source)
            if "environment" in job.fields:
                used.update(below + name for name in DECLARING_FILES)
    if not jobs:
        return None
    known = {name for name in searched if Path(name).name in (*_PROJECT_FILES, *_OTHER_FILES)}
    workflows = [name for name in names if name.startswith(".github/workflows/")]
    form = {
        "edition": editions.CONTRACT,
        "name": _as_name((folder / member).resolve().name) or "project",
        "jobs": [{"id": name, **job.fields, "command": job.command} for name, job in jobs.items()],
    }
    text = f"# titan run {readable(file)}\n\n{to_yaml(form)}"
    return Detected(text, jobs, [*sorted(known - used), *sorted(workflows)])


def _project_folders(names: list[str]) -> list[str]:
    """Return the outermost folders that have a project file, each ending in "/". The top is ""."""
    paths = (name.rpartition("/") for name in names)
    folders = {folder + slash for folder, slash, file in paths if file in _PROJECT_FILES}
    outermost: list[str] = []
    for folder in sorted(folders):
        if not folder.startswith(tuple(outermost)):
            outermost.append(folder)
    return outermost or [""]


def _as_name(text: str) -> str:
    return re.sub(r"[^A-Za-z0-9._-]+", "-", text)[-_NAME_CHARS_MAX:].strip("-._")
