"""A task that is tried again finds what its last attempt has left in the run."""

from __future__ import annotations

from typing import Any

import pytest

from tests.cluster.cluster import Cluster
from tests.cluster.test_functions import many  # noqa: F401  a fixture
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

LEAD = """
import pathlib, sys
from titan.sdk import TitanJob, current
me = current()
pathlib.Path("child.py").write_text("print('once')")
me.submit(TitanJob("child", "child.py"))
with me.commit() as c:
    c.submit([TitanJob("left", command="true"), TitanJob("behind", "child.py", depends_on=[me.job])])
if me.number == 1:
    sys.exit("the model did not answer")
"""


async def test_jobs_that_a_task_adds_again_are_those_that_are_there(shared: Cluster) -> None:
    lead = TitanJob("lead", script_content=LEAD, retries=1, retry_backoff=0.1)
    run = await shared.client.runs.submit("agent", [lead])
    assert await run.wait(60) == "COMPLETED"
    jobs = {job.id: job.attempts for job in await run.jobs()}
    assert jobs == {"lead": 2, "child": 1, "left": 1, "behind": 1}


async def test_calls_that_a_task_makes_again_take_the_results_that_are_there(
    shared: Cluster,
    many: Any,  # noqa: F811
) -> None:
    call = await shared.client.submit(many.agent, "charged")
    assert await call.result(timeout=60) == [[1, 2, 3], [1, 1], 10]
    found = [await shared.client.store.get(f"charged-{n}") for n in (1, 2, 3, "equal", "bad")]
    assert found == ["1", "1", "1", "2", "2"]
    jobs = [job for job in await call.jobs() if job.id != "agent"]
    assert sorted(job.attempts for job in jobs) == [1, 1, 1, 1, 1, 2]


@pytest.mark.parametrize("how", ["cancel", "timeout"])
async def test_the_end_of_a_task_reaches_its_children_unless_they_are_detached(
    shared: Cluster,
    many: Any,  # noqa: F811
    how: str,
) -> None:
    client = shared.client
    patient = many.patient.options(timeout=5) if how == "timeout" else many.patient
    call = await client.submit(patient)
    if how == "cancel":

        async def begun() -> int:
            return sum(".sleep." in job.id for job in await call.jobs())

        await shared.wait_until(begun, lambda found: found == 2, timeout_s=30)
        await client.jobs.cancel("patient", run=call.id)
    await call.wait(60)
    states = {job.id.split(".")[1]: job.state for job in await call.jobs() if "." in job.id}
    assert states == {"detached": "COMPLETED", "unwanted": "CANCELLED", "sleep": "CANCELLED"}
