"""joblib's own back-end tests, run against Titan. See `joblib_plugin.py` for the exclusions."""

from __future__ import annotations

import importlib
import os
import subprocess
import sys
from pathlib import Path

import pytest

from titan.testing.cluster import TitanCluster


@pytest.mark.timeout(300)
def test_joblibs_own_tests_pass(titan_cluster: TitanCluster, tmp_path: Path) -> None:
    arguments = ["-p", "joblib_plugin", "--pyargs", "joblib.test.test_parallel", "-k", "titan"]
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parent)}
    command = [sys.executable, "-m", "pytest", "-q", "-rfs", "--tb=short", *arguments]
    assert subprocess.call(command, cwd=tmp_path, env=environment) == 0


def test_a_loop_outlives_another_that_shares_its_back_end(titan_cluster: TitanCluster) -> None:
    joblib = pytest.importorskip("joblib")
    importlib.import_module("titan.integrations.joblib")
    calls = [joblib.delayed(abs)(-n) for n in range(3)]
    with joblib.parallel_config("titan"), joblib.Parallel(timeout=30) as outer:
        assert joblib.Parallel()(calls) == outer(calls) == [0, 1, 2]
