"""A call that only waits."""

import asyncio

from titan.sdk import task


@task
async def wait(number: int, seconds: float) -> int:
    return await asyncio.sleep(seconds, number)
