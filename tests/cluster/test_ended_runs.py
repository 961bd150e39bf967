"""The leader tells workers of a run's end, so that the processes of its calls exit."""

import subprocess
import sys

import psutil
import pytest

from titan.limits import CALL_PROCESS_IDLE_S

pytestmark = pytest.mark.cluster

PROGRAM = """
import os
from titan.sdk import task

@task
def pid():
    return os.getpid()

print(pid.submit().result())
"""


def test_the_process_of_a_run_exits_with_it(titan_cluster, tmp_path):
    (tmp_path / "program.py").write_text(PROGRAM)
    pid = int(subprocess.check_output([sys.executable, "program.py"], cwd=tmp_path))
    left = [one for one in psutil.process_iter() if one.pid == pid]
    _, alive = psutil.wait_procs(left, timeout=CALL_PROCESS_IDLE_S / 2)
    assert not alive
