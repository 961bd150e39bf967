"""An imported cron line ends only when its background commands have."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from titan.cli.saved.crontab import Entry, _job


@pytest.mark.parametrize("line", ["{} &", "({} &)", "{} & true # why"])
def test_a_background_command_finishes(tmp_path: Path, line: str) -> None:
    work = "sh -c 'sleep 0.1; touch done' >/dev/null 2>&1"
    entry = Entry(1, "@daily", "UTC", "", line.format(work), "", {"HOME": str(tmp_path)})
    subprocess.run([b"bash", b"-c", _job(entry, ("GENERAL",)).shell], check=True)
    assert (tmp_path / "done").exists()
