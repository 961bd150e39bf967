"""joblib's own back-end tests, run against Titan. See `joblib_plugin.py` for the exclusions."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.usefixtures("titan_cluster")


@pytest.mark.timeout(300)
def test_joblibs_own_tests_pass(tmp_path: Path) -> None:
    shutil.copy(Path(__file__).with_name("joblib_plugin.py"), tmp_path)
    arguments = ["-p", "joblib_plugin", "--pyargs", "joblib.test.test_parallel", "-k", "titan"]
    command = [sys.executable, "-m", "pytest", "-q", "-rfs", "--tb=short", *arguments]
    assert subprocess.call(command, cwd=tmp_path) == 0
