"""Pipeline files with a schedule, and what people who come from cron try first."""

from __future__ import annotations

from pathlib import Path

import pytest

from titan.errors import InvalidSpec
from titan.spec.yaml_file import parse_pipeline

JOBS = "jobs: [{id: a, command: 'echo ${{ params.scheduled_time_ms }}'}]\n"


def test_a_scheduled_file_can_use_its_nominal_time() -> None:
    loaded = parse_pipeline(f"schedule: '@daily'\n{JOBS}".encode(), path=Path("p.yaml"))
    assert loaded.spec.inputs == {}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (JOBS, "there is no parameter"),
        ("MAILTO=ops\n30 2 * * mon /bin/backup\n", "schedule: '30 2 * * mon'"),
        ("# m h dom mon dow\n*/5 * * * * ./poll\n", "looks like a crontab"),
        ("@reboot ./serve\n", "type: service"),
        (f"schedule: '@reboot'\n{JOBS}", "type: service"),
    ],
)
def test_errors_say_what_to_write(text: str, message: str) -> None:
    with pytest.raises(InvalidSpec) as refused:
        parse_pipeline(text.encode(), path=Path("crontab"))
    assert message in " ".join(refused.value.problems)
