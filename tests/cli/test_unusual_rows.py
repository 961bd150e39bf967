"""One unusual item does not fail the list that it is in."""

from __future__ import annotations

import asyncio
import json
from fractions import Fraction
from unittest.mock import AsyncMock

import pytest

from tests.fsm.driver import MachineDriver, job
from titan.api.pipelines import SavePipeline
from titan.api.schedules import ListSchedules, SetSchedule
from titan.calls.pickles import dump_result
from titan.cli import ask
from titan.cli import main as cli_main
from titan.cli.monitor.outputs import _decoded, _print
from titan.fsm.queries.views import read
from titan.ids import new_run_id
from titan.sdk.payloads import plain_value
from titan.spec.model import ScheduleSpec


def test_a_schedule_in_an_unknown_time_zone(monkeypatch, capsys):
    machine = MachineDriver()
    machine.do(SavePipeline(name="p", jobs=(job("a"),)))
    for name, zone in (("far", "Mars/Base"), ("near", "UTC")):
        machine.do(
            SetSchedule(name=name, pipeline="p", spec=ScheduleSpec(cron="@daily", timezone=zone))
        )
    client = AsyncMock()
    client._session.select.return_value = read(machine.state, ListSchedules())
    monkeypatch.setattr(ask, "run", lambda work: asyncio.run(work(client)))
    monkeypatch.setattr("titan.cli.saved.schedules.orphans", AsyncMock(return_value={}))
    monkeypatch.setattr("titan.cli.saved.schedules._held", AsyncMock(return_value=set()))
    assert cli_main.run(["schedules", "list"]) == 0
    _, far, near = capsys.readouterr().out.splitlines()
    assert "unknown time zone" in far
    assert "00:00:00 UTC" in near


@pytest.mark.parametrize(
    "data", [b"[" * 30_000, b'["\\ud800"]', b"3.10"], ids=["deep", "odd", "3.10"]
)
def test_an_unusual_output(data, monkeypatch, capsys):
    rows = [{"job": "a", "output": plain_value(one), "files": []} for one in (data, b"7")]
    monkeypatch.setattr(ask, "run", lambda *_: rows)
    assert cli_main.run(["output", new_run_id(), "--json"]) == 0
    assert json.loads(capsys.readouterr().out)[1]["output"] == 7


def test_a_pickled_output_is_written_to_a_pipe_as_announced(capfdbinary):
    data = dump_result(Fraction(1, 3))
    _print({"job": "a", "output": _decoded(data), "files": [], "state": "COMPLETED"})
    out, err = capfdbinary.readouterr()
    assert out == data
    assert b"writing its stored bytes" in err
