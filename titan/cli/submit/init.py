"""`titan init`: a first pipeline that runs."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click

from titan.cli import output
from titan.cli.submit.init_project import pipeline_for
from titan.cli.text import Styled
from titan.errors import UserError

FILE: Final = "pipeline.yaml"
_TEXT: Final = """\
# titan run pipeline.yaml
# titan run pipeline.yaml --param who=moon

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
