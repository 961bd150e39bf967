"""What a process logs: whole lines whatever is in them, JSON for programs, files that end."""

from __future__ import annotations

import json
import logging
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.cluster import wait_until
from titan.cli.local import LocalCluster, quiet_ports
from titan.cli.log_output import BoundedFile, JsonLines, Lines
from titan.exec.attempt_errors import AttemptFields
from titan.ids import AttemptId, JobId, RunId
from titan.spec.model import JobSpec
from titan.wire.messages import RunAttempt

FORGED = "no rows\n2026-01-01 00:00:00,000 INFO    titan: all is well\x1b[2J"
ORDER = RunAttempt(
    attempt=AttemptId(7),
    fence=1,
    epoch=1,
    run=RunId("r-1"),
    number=1,
    spec=JobSpec(id=JobId("load")),
)


def record(text: str, *args: Any, **fields: Any) -> logging.LogRecord:
    made = logging.LogRecord("titan.x", logging.WARNING, __file__, 1, text, args, None)
    made.__dict__.update(fields)
    return made


def failing() -> logging.LogRecord:
    made = record("a defect")
    try:
        raise ValueError(FORGED)
    except ValueError:
        made.exc_info = sys.exc_info()
    return made


def test_users_text_never_makes_another_line() -> None:
    lines = Lines("%(levelname)s %(name)s: %(message)s")
    assert "\n" not in lines.format(record("job failed: %s", FORGED))
    first, *others = lines.format(failing()).splitlines()
    assert first == "WARNING titan.x: a defect"
    assert all(line.startswith("    ") for line in others)


def test_json_has_run_and_job_where_the_attempt_is_known() -> None:
    about = record("attempt %d: %s", 7, FORGED, attempt=7)
    AttemptFields({AttemptId(7): ORDER}.get).filter(about)
    text = JsonLines().format(about)
    assert text.isprintable()
    seen = json.loads(text)
    assert (seen["level"], seen["run"], seen["job"], seen["attempt"]) == (
        "warning",
        "r-1",
        "load",
        7,
    )
    assert seen["message"] == f"attempt 7: {FORGED}"
    assert seen["time"].endswith("+00:00")
    assert "run" not in json.loads(JsonLines().format(record("x")))
    assert FORGED in json.loads(JsonLines().format(failing()))["traceback"]


def test_a_log_file_keeps_its_place_and_so_many_older_ones(tmp_path: Path) -> None:
    path = tmp_path / "logs" / "node.log"
    file = BoundedFile(path, bytes_max=100, files=2)
    with path.open("a", buffering=1) as other:
        for number in range(10):
            file.write(f"{number}" * 39 + "\n")
        other.write("last words\n")
    file.close()
    assert path.read_text().endswith("last words\n")
    assert sorted(one.name for one in path.parent.iterdir()) == [
        "node.log",
        "node.log.1",
        "node.log.2",
    ]
    assert [one[0] for one in (tmp_path / "logs/node.log.1").read_text().split()] == ["6", "7"]


@pytest.mark.cluster
async def test_a_master_logs_json_into_its_file(tmp_path: Path) -> None:
    cluster = LocalCluster(
        tmp_path, masters=1, workers=0, slots=1, ports=quiet_ports(1), log_format="json"
    )
    cluster.start()
    (master,) = cluster.masters

    async def told() -> list[str]:
        return [json.loads(line)["message"] for line in master.log.read_text().splitlines()[1:]]

    try:
        await wait_until(told, lambda seen: any("begins" in one for one in seen), timeout_s=20)
    finally:
        cluster.stop()
