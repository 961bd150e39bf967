"""The joblib back end. joblib's own tests of it are in `tests/integrations/test_joblib_suite.py`.

The back end uploads its caller's project, so the callers are in a folder of their own, not in this one.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.examples.shell import run_line

pytestmark = pytest.mark.usefixtures("client")

TWO_LOOPS = """
import joblib, titan.integrations.joblib

calls = [joblib.delayed(abs)(-n) for n in range(3)]
with joblib.parallel_config("titan"), joblib.Parallel(timeout=30) as outer:
    assert joblib.Parallel()(calls) == outer(calls) == [0, 1, 2]
"""


def test_a_loop_outlives_another_that_shares_its_back_end(tmp_path: Path) -> None:
    (tmp_path / "loops.py").write_text(TWO_LOOPS)
    code, _, err = run_line("python loops.py", cwd=tmp_path, env=os.environ, timeout_s=90)
    assert code == 0, err
