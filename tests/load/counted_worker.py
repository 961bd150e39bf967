"""`titan`, with a worker that counts its objects and the entries of its tables when a test asks."""

import asyncio
import collections
import gc
import json
import os
import runpy

from titan.exec.app import Worker

TABLES = (dict, list, set, collections.deque)


def census():
    """Tables are counted too, because the collector does not know the strings and numbers in them."""
    gc.unfreeze()
    gc.collect()
    found = collections.Counter()
    for one in gc.get_objects():
        kind = type(one)
        if str(kind.__module__).startswith("titan."):
            for name in (*getattr(one, "__dict__", ()), *getattr(kind, "__slots__", ())):
                if isinstance(table := getattr(one, name, None), TABLES):
                    found[f"{kind.__qualname__}.{name}"] += len(table)
    # Last, because reading an object's `__dict__` can create it.
    found.update(type(one).__qualname__ for one in gc.get_objects())
    found["descriptor"] = len(os.listdir("/proc/self/fd"))  # noqa: PTH208
    return found


async def _answer(reader, writer):
    wants_count = await reader.readline() == b"count\n"
    writer.write(json.dumps(census() if wants_count else {}).encode())
    writer.close()


async def _run(worker, run=Worker.run):
    async with await asyncio.start_unix_server(_answer, "\0" + os.environ["CENSUS"]):
        await run(worker)


if __name__ == "__main__":
    Worker.run = _run
    runpy.run_module("titan.cli.main", run_name="__main__")
