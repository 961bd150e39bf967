"""The job that `titan worker --check` runs, on an embedded cluster with the options of the worker."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

from titan.cli.submit.embedded import run_embedded
from titan.errors import TitanError
from titan.limits import TRIAL_JOB_TIMEOUT_S

if TYPE_CHECKING:
    from titan.sdk.async_client import AsyncClient


def find_problem(worker_options: Sequence[str]) -> str:
    """Return why a worker with these options cannot run a job, or "" if it can."""
    # A separate process keeps the token, namespace and masters of the real cluster out of the trial.
    env = {name: value for name, value in os.environ.items() if not name.startswith("TITAN_")}
    argv = [sys.executable, "-P", "-m", __name__, *worker_options]
    done = subprocess.run(
        argv, env=env, capture_output=True, text=True, errors="replace", check=False
    )
    return (done.stderr.strip() or f"exit code {done.returncode}") if done.returncode else ""


async def _run_job(client: AsyncClient) -> str:
    from titan.sdk import TitanJob

    trial = TitanJob("check", command="python -c ''", retries=0)
    run = await client.runs.submit("check", [trial], project=False)
    await run.wait(timeout=TRIAL_JOB_TIMEOUT_S)
    (job,) = await run.jobs()
    return "" if job.state == "COMPLETED" else job.reason or job.state


if __name__ == "__main__":
    try:
        sys.exit(run_embedded(_run_job, says=False, worker_options=sys.argv[1:]) or 0)
    except TitanError as error:
        sys.exit(str(error))
