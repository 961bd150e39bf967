"""A cleanup that fails is listed, and the command beside it finishes the cleanup."""

import pytest

from tests.cluster.cluster import titan, wait_until
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]

PROGRAM = """
from titan.errors import TaskCancelled
from titan.sdk import current, step

me = current()
me.suspend_after(0)

def refund():
    assert not me.client.store.get("down")
    me.client.store.incr("refunds")

step("charge", print, "charged")
try:
    me.client.store.wait("never")
except TaskCancelled:
    step("refund", undoes="charge")(refund)
    raise
"""


async def test_a_failed_cleanup_is_listed_with_the_rerun_that_finishes_it(shared):
    client = shared.client
    run = await client.runs.submit_job(TitanJob("book", script_content=PROGRAM, retries=0))
    await wait_until(
        lambda: client.jobs.get("book", run=run),
        lambda job: job.reason.startswith("suspended"),
        timeout_s=70,
    )
    await client.store.set("down", "yes")
    await client.runs.cancel(run, clean_up=True)
    assert await run.wait(60) == "CANCELLED"
    (item,) = (one for one in (await client.get_attention()).items if one.run == run.id)
    await client.store.delete("down")
    _, *words = item.command.split()
    assert (await titan(*words, env={"TITAN_MASTERS": shared.addresses[0]}))[0] == 0
    await run.wait(60)
    assert await client.store.get("refunds") == "1"
