"""One declaration, three ways to hand it in: SDK, command line and HTTP order the same thing."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from click.testing import CliRunner

from tests.sdk.fake_cluster import FakeCluster
from titan.api.base import Command
from titan.api.pipeline_commands import deploy_command, run_command
from titan.api.pipelines import SavePipeline
from titan.api.runs import SubmitRun
from titan.cli.main import cli
from titan.errors import InvalidSpec
from titan.fsm.machine import Machine
from titan.ids import Digest, RunId
from titan.master.http import declarations, submitting
from titan.master.http.endpoint import Call
from titan.project.bundle import Bundle
from titan.sdk import TitanClient
from titan.sdk.caller import owner
from titan.spec.model import Input, PipelineSpec

RICH = """
name: rich
version: "2"
parameters:
  day: {type: string, required: true}
  parts: 3
labels: {team: data, stage: test}
budget: {jobs: 50, depth: 2, wall_time: 90, units: {tokens: 1000}, on_limit: queue}
defaults: {retries: 1, env: {A: "1"}}
jobs:
  - {id: load, file: load.py, args: [--day, "${{ params.day }}"], artifacts: {out: ["*.csv"]}}
  - {id: each, foreach: [x, y], command: echo $TITAN_ITEM, depends_on: [load], resources: {memory: 64MiB}}
  - {id: sum, command: cat a.csv, depends_on: [each, load], artifacts: {in: ["load:a.csv"]},
     when: "params.parts > 1"}
  - {id: ok, type: gate, approval_message: Publish?, depends_on: [sum], approvers: 2, form: {why: string}}
  - {id: more, type: pipeline, pipeline: other, with: {a: 1}, depends_on: [ok], trigger_rule: all_done}
"""
GIVEN = {"day": "monday"}
LABELS = {"stage": "prod", "who": "ann"}


class OneMaster:
    """Takes the place of a master's API: keeps what would be written."""

    def __init__(self) -> None:
        self.state = Machine().state
        self.written: list[Command] = []
        self.history = SimpleNamespace(include=lambda _run: asyncio.sleep(0))  # nothing is archived

    async def write(self, command: Command, *, key: str = "") -> Any:
        self.written.append(command)
        return SimpleNamespace(index=1, value=1)


@pytest.fixture
def by_http(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Serve one request of the HTTP API; what it orders."""

    async def store(api: object, bundle: Bundle) -> Digest:
        return bundle.digest

    monkeypatch.setattr(submitting, "store", store)

    async def order(serve: Any, body: Any, **path: str) -> Command:
        master = OneMaster()
        request = SimpleNamespace(headers={})
        await serve(master, Call(request, path, None, body))  # type: ignore[arg-type]
        return master.written[-1]

    return order


def plain(command: Any) -> dict[str, Any]:
    """All but the run's id, which each way draws, and the bundle: a page's has no file of the pipeline."""
    fields = msgspec.structs.asdict(command)
    assert fields["bundle"]
    return fields | {"run": "", "bundle": "", "bundle_times": ""}


@pytest.mark.parametrize("is_saved", [False, True])
def test_a_pipeline_is_the_same_command_on_every_way(
    is_saved: bool, addresses: tuple[str, FakeCluster], tmp_path: Path, by_http: Any, monkeypatch
) -> None:
    # A text that comes over HTTP has no folder, by which a pipeline otherwise knows its project.
    monkeypatch.setattr("titan.pipeline_file.loader.identity_of", lambda _: "")
    where, cluster = addresses
    file = tmp_path / "pipeline.yaml"
    file.write_text(RICH)
    (tmp_path / "load.py").write_text("print(1)")
    with TitanClient(where) as client:
        if is_saved:
            client.pipelines.set("rich", file)
        else:
            client.runs.submit_yaml(file, parameters=GIVEN, labels=LABELS)
    words = ["pipelines", "save"] if is_saved else ["deploy", "--param", "day=monday"]
    if not is_saved:
        words += [word for pair in LABELS.items() for word in ("--label", "=".join(pair))]
    done = CliRunner().invoke(cli, [*words, str(file), "--masters", where])
    assert done.exit_code == 0, done.output
    fields = {"yaml": RICH, "files": {"load.py": "print(1)"}, "owner": owner()}
    if is_saved:
        served = by_http(declarations.save, declarations.Save(**fields), name="rich")
    else:
        body = declarations.Submit(**fields, parameters=GIVEN, labels=LABELS)
        served = by_http(declarations.submit, body)
    by_sdk, by_cli = cluster.written[-2:]
    assert isinstance(by_sdk, SavePipeline if is_saved else SubmitRun)
    assert by_sdk.budget is not None
    assert by_sdk.budget.units == {"tokens": 1000}
    assert by_sdk.labels["team"] == "data"
    assert plain(by_cli) == plain(by_sdk)
    assert plain(asyncio.run(served)) == plain(by_sdk)


def test_services_are_given_undeclared_parameters_too_and_declared_ones_are_checked() -> None:
    spec = PipelineSpec(name="web", jobs=(), inputs={"size": Input("int", default=1)})
    given = {"run": RunId("r"), "bundle": Digest("")}
    mixed = {"size": "2", "colour": "red"}
    command = deploy_command(spec, **given, wait_ms=1, parameters=mixed)
    assert command.parameters == {"size": 2, "colour": "red"}
    with pytest.raises(InvalidSpec, match="web: parameter size"):
        deploy_command(spec, **given, wait_ms=1, parameters={"size": "large"})
    with pytest.raises(InvalidSpec, match="web: parameter 'colour'"):
        run_command(spec, **given, parameters=mixed)
