"""The job that `titan worker --check` runs, on an embedded cluster with the options of the worker."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from titan.cli.submit.embedded import run_embedded
from titan.errors import TitanError
from titan.limits import TRIAL_JOB_TIMEOUT_S

if TYPE_CHECKING:
    from titan.sdk.async_client import AsyncClient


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
