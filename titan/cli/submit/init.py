"""`titan init`: a first pipeline that runs."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Final, NamedTuple

import click

from titan.cli import output
from titan.cli.text import Styled
from titan.errors import InvalidSpec, UserError
from titan.project.environment import DECLARING_FILES, Declaration, find_declaration, table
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

    Writes pipeline.yaml to FOLDER, by default the current folder. For a Python, conda or Node.js
    project, the pipeline installs its dependencies and runs its tests. Elsewhere, it is an example
    with a script, report.py.

    \b
    Examples:
      titan init
      titan init my-project
    """
    detected = pipeline_for(folder) if folder.is_dir() else None
    files = _FILES if detected is None else {FILE: detected.text}
    if there := [name for name in files if (folder / name).exists()]:
        raise UserError(
            f"{folder / there[0]} already exists", hint="use a new folder: titan init FOLDER"
        )
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (folder / name).write_text(text)
    if detected is not None:
        output.say(f"found {detected.found}", err=True)
    output.say(f"wrote {' and '.join(str(folder / name) for name in files)}", err=True)
    output.say("run it: ", Styled(f"titan run {folder / FILE}", "bold"))


# The first pipeline of an existing project: install what it declares, and run its tests.


_NODE: Final = (  # lock file, program, install command
    ("package-lock.json", "npm", "npm ci"),
    ("pnpm-lock.yaml", "pnpm", "pnpm install --frozen-lockfile"),
    ("yarn.lock", "yarn", "yarn install --frozen-lockfile"),
    ("package.json", "npm", "npm install"),
)
_TEST_NAMES: Final = ("test", "tests", "testing", "dev")
_TEST_FILES: Final = ("*requirements*.txt", "requirements/*.txt", "test*/requirements.txt")


class Detected(NamedTuple):
    """`found`: the files that were recognized. `text`: the pipeline."""

    found: str
    text: str


class _Part(NamedTuple):
    found: str
    job: list[str]


def pipeline_for(folder: Path) -> Detected | None:
    """None if the folder is no known kind of project."""
    parts = [part for part in (_python(folder), _node(folder)) if part is not None]
    if not parts:
        return None
    name = re.sub(r"[^A-Za-z0-9._-]+", "-", folder.resolve().name).strip("-._")[:60] or "project"
    lines = [
        "# titan run pipeline.yaml",
        "",
        "edition: 2",
        f"name: {json.dumps(name)}",
        "",
        "jobs:",
    ]
    for part in parts:
        first, *rest = part.job
        lines += [f"  - {first}", *(f"    {line}" for line in rest)]
    return Detected(" and ".join(part.found for part in parts), "\n".join(lines) + "\n")


def _python(folder: Path) -> _Part | None:
    if not any((folder / name).is_file() for name in DECLARING_FILES):
        return None
    try:
        declaration = find_declaration(folder, EnvironmentSpec())
    except InvalidSpec as error:
        if error.hint:  # a pyproject.toml that only configures tools
            return None
        raise
    has_tests = any((folder / name).is_dir() for name in ("tests", "test")) or any(
        folder.glob("test_*.py")
    )
    if not has_tests:
        command = "ls $CONDA_PREFIX/conda-meta" if declaration.kind == "conda" else "pip list"
        job = ["id: main", "environment: auto", f"command: {command}  # replace with your command"]
        return _Part(declaration.label, job)
    return _Part(
        declaration.label, ["id: test", *_with_pytest(folder, declaration), "command: pytest"]
    )


def _with_pytest(folder: Path, declaration: Declaration) -> list[str]:
    """The fields that install the project together with what its tests need."""
    pyproject = declaration.pyproject
    if declaration.kind not in ("requirements", "conda"):
        poetry = table(pyproject, "tool", "poetry", "group")
        if "pytest" in table(pyproject, "tool", "poetry", "dev-dependencies"):
            return ["environment: auto"]
        choices = {
            "groups": {**table(pyproject, "dependency-groups"), **poetry},
            "extras": table(pyproject, "project", "optional-dependencies"),
        }
        for key, known in choices.items():
            for name in _TEST_NAMES:
                if "pytest" in str(known.get(name, "")):
                    is_default = (key, name) == ("groups", "dev")
                    return [f"environment: {'auto' if is_default else f'{{{key}: [{name}]}}'}"]
    if any(b"pytest" in declaration.files.get(name, b"") for name in _own_lists(declaration)):
        return ["environment: auto"]
    for file in (one for pattern in _TEST_FILES for one in sorted(folder.glob(pattern))):
        data = file.read_bytes()
        if re.search(rb"^pytest", data, re.MULTILINE):
            name = json.dumps(str(file.relative_to(folder)))
            if re.search(rb"^(?:-[rce]|\.)", data, re.MULTILINE):
                return [f"environment: {name}"]
            return ["environment: auto", f"requirements: {name}"]
    return ["environment: auto", "requirements: [pytest]"]


def _own_lists(declaration: Declaration) -> list[str]:
    """The files whose every package is installed."""
    is_list = declaration.kind in ("requirements", "conda", "pylock")
    return [declaration.file if is_list else declaration.pins]


def _node(folder: Path) -> _Part | None:
    if not (folder / "package.json").is_file():
        return None
    lock, program, install = next(one for one in _NODE if (folder / one[0]).is_file())
    try:
        package = json.loads((folder / "package.json").read_bytes())
    except ValueError as error:
        raise InvalidSpec(f"{folder / 'package.json'}: {error}") from None
    scripts = table(package, "scripts") if isinstance(package, dict) else {}
    script = next((name for name in ("test", "build") if name in scripts), "")
    key = ", ".join(dict.fromkeys(("package.json", lock)))
    command = (
        f"{program} run {script}" if script else "ls node_modules  # replace with your command"
    )
    job = [f"id: {program}-{script or 'main'}", f"setup: {{run: {install}, key: [{key}]}}"]
    return _Part(lock, [*job, f"command: {command}"])
