"""`titan init`: a first pipeline that runs."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click

from titan.cli import output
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
    """Create an example pipeline.

    Writes pipeline.yaml and report.py to FOLDER, by default the current folder.

    \b
    Examples:
      titan init my-project
    """
    if there := [name for name in _FILES if (folder / name).exists()]:
        raise UserError(
            f"{folder / there[0]} already exists", hint="use a new folder: titan init FOLDER"
        )
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in _FILES.items():
        (folder / name).write_text(text)
    output.say(f"wrote {' and '.join(str(folder / name) for name in _FILES)}", err=True)
    output.say("run it: ", Styled(f"titan run {folder / FILE}", "bold"))
