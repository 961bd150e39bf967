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
        script = shutil.copy(SCRIPT, folder)  # alone in its folder, which travels
        # Without this file Ray asks the metadata services of clouds, even with its statistics off.
        Path(folder, "ray_bootstrap_config.yaml").write_text("{}")
        env = {**os.environ, "HOME": folder, "RAY_USAGE_STATS_ENABLED": "0"}
        env["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"  # keeps it on loopback, on Linux too
        return subprocess.run([python, script], cwd=folder, env=env, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
