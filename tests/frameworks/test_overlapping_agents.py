"""A small run of the benchmark `agents-kill`, with TLS and a failover."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.timeout(300)
def test_agents_that_share_processes_repeat_no_step_after_a_leader_and_a_worker_are_killed():
    sizes = {"agents": 8, "kills": True, "kills_leader": True, "is_installed": False}
    ended = subprocess.run(
        [sys.executable, "-m", "bench.titan.overlap", "agents", json.dumps(sizes)],
        cwd=Path(__file__).parents[2],
        env={**os.environ, "PATH": "/usr/bin:/bin"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert ended.returncode == 0, ended.stderr
    figures = json.loads(ended.stdout.splitlines()[-1])["figures"]
    assert (figures["interrupted"], figures["repeated"]) == (8, 0)
