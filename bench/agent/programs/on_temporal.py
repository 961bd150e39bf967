import asyncio
import sys
from datetime import timedelta

from temporalio import activity, workflow
from temporalio.client import Client
from temporalio.worker import Worker

with workflow.unsafe.imports_passed_through():
    from model import STEPS, ask

# A dead worker is noticed by time-outs alone, so they are short. A real model would need heartbeats.
SOON = timedelta(seconds=2)


@activity.defn
async def think(url: str, text: str) -> str:
    return await asyncio.to_thread(ask, url, text)


@workflow.defn
class Agent:
    @workflow.run
    async def run(self, url: str) -> str:
        text = ""
        for _ in range(STEPS):
            text = await workflow.execute_activity(
                think, args=[url, text], start_to_close_timeout=SOON
            )
        return text


async def main(server: str, url: str = "") -> None:
    client = await Client.connect(server)
    if url:
        print(await client.execute_workflow(Agent.run, url, id=url, task_queue="q"))
    else:
        # Without the cache no task waits 10 s for the worker that has died.
        await Worker(
            client, task_queue="q", workflows=[Agent], activities=[think], max_cached_workflows=0
        ).run()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
