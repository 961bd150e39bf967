"""`python -m bench.data_scripts`: the same functions of a data script on Titan, Dask and Ray.

Each is called here and on the cluster; the table says whether the two results are equal. It runs in an
environment of its own under `bench/out/venvs`, and fails when Titan differs.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from bench import offline
from bench.preparing import ROOT, environment

SCRIPT = Path(__file__).parent / "peers" / "data_script.py"
PACKAGES = (
    "pandas",
    "polars",
    "pyarrow",
    "scikit-learn",
    "attrs",
    "pydantic",
    "distributed",
    "ray",
)


def main() -> int:
    python = environment("data", (*PACKAGES, f"--editable={ROOT}"))
    with tempfile.TemporaryDirectory(prefix="titan-bench-") as folder:
        project = Path(folder, "project")  # it travels, so the script lies there alone
        project.mkdir()
        script = shutil.copy(SCRIPT, project)
        env = os.environ | offline.environment(Path(folder))
        return subprocess.run([python, script], cwd=folder, env=env, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
