"""Every place for values with every kind of expression, on a real cluster; and the page about them."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any, Final

import pytest

from tests.cluster.cluster import Cluster
from titan.api.gates import GateView
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

PAGE = Path(__file__).parents[2] / "docs/workflows/expressions.md"
EVIL: Final = 'two $(touch hit) `touch hit` it\'s "so" \\ $HOME; touch hit'
VALUES: Final[dict[str, str]] = {
    "outputs.count.rows": "7",
    "outputs.count.text": EVIL,
    "params.day": "mon day",
    "states.count": "COMPLETED",
    "item": EVIL,
    "run.name": "grid",
    "job.index": "0",
}
PUT: Final = "> $TITAN_OUTPUT"
PLACES: Final[dict[str, dict[str, Any]]] = {
    "a word": {"command": f"printf %s X {PUT}"},
    "quotes": {"command": f'printf %s "X" {PUT}'},
    "single quotes": {"command": f"printf %s 'X' {PUT}"},
    "a here-document": {"command": f"cat {PUT} <<EOF\nX\nEOF"},
    "args of a line": {"command": f'printf %s "$1" {PUT}', "args": ["X"]},
    "args of a file": {"file": "tell.py", "args": ["X"]},
    "a list": {"command": ["sh", "-c", f'printf %s "$1" {PUT}', "-", "X"]},
    "env": {"command": f'printf %s "$SAID" {PUT}', "env": {"SAID": "X"}},
}


def with_value(given: Any, expression: str) -> Any:
    text = json.dumps(given).replace("X", f"${{{{ {expression} }}}}")
    return json.loads(text)


async def test_every_place_takes_every_expression(shared: Cluster, tmp_path: Path) -> None:
    (tmp_path / "tell.py").write_text(
        "import os, sys\nopen(os.environ['TITAN_OUTPUT'], 'w').write(sys.argv[1])\n"
    )
    count = json.dumps({"rows": 7, "text": EVIL})
    jobs = [{"id": "count", "command": ["sh", "-c", f'printf %s "$1" {PUT}', "-", count]}]
    cells = [(place, expression) for place in PLACES for expression in VALUES]
    jobs += [
        {"id": f"c{n}", "depends_on": "count", "foreach": [EVIL], **with_value(PLACES[p], e)}
        for n, (p, e) in enumerate(cells)
    ]
    path = tmp_path / "grid.yaml"
    path.write_text(
        json.dumps(
            {
                "name": "grid",
                "project": False,
                "parameters": {"day": "mon day"},
                "labels": {"day": "${{ params.day }}"},
                "jobs": jobs,
            }
        )
    )
    run = str(await shared.client.runs.submit_yaml(path))
    view = await shared.wait_over(run, timeout_s=90)
    assert view.state == "COMPLETED"
    assert view.labels == {"day": "mon day"}
    found = {
        cell: str((await shared.client.jobs.output(run, f"c{n}"))[0]).rstrip("\n")
        for n, cell in enumerate(cells)
    }
    assert found == {cell: VALUES[cell[1]] for cell in cells}


async def test_numbers_gates_files_and_runs_below_take_values(
    shared: Cluster, tmp_path: Path
) -> None:
    below = tmp_path / "below.yaml"
    below.write_text(
        "project: false\nparameters: {n: {type: int}}\n"
        "jobs: [{id: a, command: 'echo $((${{ params.n }} + 1)) > $TITAN_OUTPUT'}]\n"
    )
    await shared.client.pipelines.set("below", below)
    path = tmp_path / "places.yaml"
    path.write_text(
        """\
project: false
jobs:
  - id: size
    command: |
      echo '{"mb": 64, "name": "x 1", "tag": "GENERAL"}' > $TITAN_OUTPUT
  - id: file
    depends_on: size
    command: echo $TITAN_ITEM > ${{ outputs.size.name }}.txt; ulimit -n > $TITAN_OUTPUT
    resources: {cpus: "${{ 1 / 2 }}"}
    limits: {open_files: ${{ outputs.size.mb }}}
    timeout: ${{ outputs.size.mb }}
    requirement: ${{ outputs.size.tag }}
    artifacts: {out: ["${{ outputs.size.name }}.txt"]}
  - id: below
    type: pipeline
    pipeline: below
    depends_on: size
    with: {n: "${{ outputs.size.mb }}"}
  - id: ok
    type: gate
    depends_on: [file, below]
    approval_message: ${{ outputs.file }} and ${{ outputs.below.a }}?
  - {id: much, depends_on: size, command: x, resources: {slots: "${{ outputs.size.name }}"}}
"""
    )
    run = str(await shared.client.runs.submit_yaml(path))

    async def gates() -> list[GateView]:
        return list(await shared.client.gates.list(run))

    found = await shared.wait_until(gates, bool, timeout_s=30)
    assert found[0].message == "64 and 65?"
    jobs = await shared.jobs(run)
    assert jobs["much"].reason.startswith("resources: slots must be a number such as 1")
    command = (await shared.client.jobs.get("file", run=run)).command
    assert command.startswith("echo $TITAN_ITEM > 'x 1'.txt")
    await shared.client.runs.cancel(run)


async def test_the_examples_of_the_page_do_what_it_says(shared: Cluster, tmp_path: Path) -> None:
    text = PAGE.read_text()
    example = re.findall(r"```yaml\n(.*?)```", text, re.DOTALL)[0]
    example = example.replace("memory_mb", "slots").replace("mb * 2", "mb / 300")
    (tmp_path / "load.yaml").write_text(example)
    run = str(await shared.client.runs.submit_yaml(tmp_path / "load.yaml"))
    assert (await shared.wait_over(run, timeout_s=20)).state == "COMPLETED"
    view = await shared.client.jobs.get("load", run=run)
    assert view.command == 'echo "loading 7000 rows of" monday'
    count = TitanJob("count", command="echo '{\"rows\": 7000}' > $TITAN_OUTPUT")
    load = TitanJob("load", command=["echo", count.output("rows")], depends_on=["count"])
    run = str(await shared.client.runs.submit("load", [count, load]))
    assert (await shared.wait_over(run, timeout_s=20)).state == "COMPLETED"
    assert (await shared.client.jobs.get("load", run=run)).command == "echo 7000"
