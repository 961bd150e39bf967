"""Waiting for what a cluster does by itself."""

import asyncio

import pytest


async def until(ask, wanted):
    """Ask until the answer is as wanted; a failure names the last one."""
    seen = None
    try:
        async with asyncio.timeout(20):
            while (seen := await ask()) != wanted:
                await asyncio.sleep(0.05)
    except TimeoutError:
        pytest.fail(f"{ask.__name__} stayed {seen}")
