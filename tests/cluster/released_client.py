"""A program that was written against the released version, and runs with that version's library.

It submits runs, counts, reads and sends invalid requests until its input ends. Then it waits for its runs
and prints as JSON what was acknowledged to it and what failed. `test_upgrade.py` starts it.
"""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Awaitable, Callable

from titan.errors import Conflict, InvalidSpec, NotFound
from titan.sdk import AsyncClient, AsyncRunHandle, TitanJob

NOTE = 'echo "$TITAN_RUN_ID/$TITAN_JOB_ID" >> '  # what a job has done, for the ledger


async def main(masters: str, ledger: str) -> None:
    stopped, loop = asyncio.Event(), asyncio.get_running_loop()

    def stop() -> None:
        loop.remove_reader(sys.stdin)
        stopped.set()

    loop.add_reader(sys.stdin, stop)
    runs: list[AsyncRunHandle] = []
    failed: list[str] = []
    counted = 0
    refused: set[str] = set()

    async def submit() -> None:
        first = TitanJob("first", command=f"{NOTE}{ledger}; sleep 0.2")
        then = TitanJob("then", command=f"{NOTE}{ledger}", depends_on=["first"])
        runs.append(await client.runs.submit("load", [first, then]))

    async def count() -> None:
        nonlocal counted
        await client.store.incr("counted")
        counted += 1

    async def read() -> None:
        await client.runs.list(limit=5)
        await client.store.get("counted")

    async def be_refused() -> None:
        for request in (
            lambda: client.pipelines.run("typed", parameters={"count": "größe"}),
            lambda: client.pipelines.run("absent"),
            lambda: client.store.sadd("counted", "größe"),
        ):
            try:
                failed.append(f"not refused: {await request()}")
            except (Conflict, InvalidSpec, NotFound) as error:
                refused.add(error.code)

    async def again(what: Callable[[], Awaitable[None]], every_s: float) -> None:
        while not stopped.is_set():
            try:
                await what()
            except Exception as error:
                failed.append(f"{what.__name__}: {error!r}")
            await asyncio.sleep(every_s)

    async with AsyncClient(masters) as client:
        tick = f'echo "tick/$TITAN_PARAM_scheduled_time_ms" >> {ledger}'
        await client.pipelines.set("tick", [TitanJob("tick", command=tick)])
        typed = {"count": {"type": "int"}}
        await client.pipelines.set("typed", [TitanJob("a", command="true")], parameters=typed)
        await client.schedules.set("tick", "* * * * * *", catchup="all")
        await count()
        await asyncio.gather(
            again(be_refused, 0.5), again(submit, 1.0), again(count, 0.05), again(read, 0.4)
        )
        await client.schedules.pause("tick")
        ends = [await run.wait(timeout=60) for run in runs]
    states = {str(run): end for run, end in zip(runs, ends, strict=True)}
    sys.stdout.write(
        json.dumps(
            {"runs": states, "counted": counted, "failed": failed, "refused": sorted(refused)}
        )
    )


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
