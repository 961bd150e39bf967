"""joblib's own back-end tests, run against Titan. See `joblib_plugin.py` for the exclusions.

The back end uploads its caller's project, so the callers are in a folder of their own, not in this one.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.usefixtures("titan_cluster")

TWO_LOOPS = """
import joblib, titan.integrations.joblib

calls = [joblib.delayed(abs)(-n) for n in range(3)]
with joblib.parallel_config("titan"), joblib.Parallel(timeout=30) as outer:
    assert joblib.Parallel()(calls) == outer(calls) == [0, 1, 2]
"""


@pytest.mark.timeout(300)
def test_joblibs_own_tests_pass(tmp_path: Path) -> None:
    shutil.copy(Path(__file__).with_name("joblib_plugin.py"), tmp_path)
    arguments = ["-p", "joblib_plugin", "--pyargs", "joblib.test.test_parallel", "-k", "titan"]
    command = [sys.executable, "-m", "pytest", "-q", "-rfs", "--tb=short", *arguments]
    assert subprocess.call(command, cwd=tmp_path) == 0


def test_a_loop_outlives_another_that_shares_its_back_end(tmp_path: Path) -> None:
    (tmp_path / "loops.py").write_text(TWO_LOOPS)
    assert subprocess.call([sys.executable, "loops.py"], cwd=tmp_path) == 0
