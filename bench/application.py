"""An application with many kinds of background task, which Titan and Celery both run."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from types import ModuleType
from typing import Any

from bench import program

MODULE = "shop_tasks"
KINDS = (1, 10, 30, 300)
_IMPORTS = "import os, time\nimport pandas\nLOADED = time.time_ns()\n"
_TASK = "\n@background\ndef kind_{}(item):\n    return [item, os.getpid() + LOADED]\n"


def source(head: str) -> str:
    """Return the module of all tasks. `head` defines their decorator, `background`."""
    return _IMPORTS + head + "".join(map(_TASK.format, range(max(KINDS))))


def rates(
    tasks: ModuleType, submit: Callable[[Any, int], Callable[[], Any]], sizes: Mapping[str, Any]
) -> program.Figures:
    """Time handlers that submit calls and then read them. `submit` returns the reader of a result."""

    def handle(calls: list[tuple[int, Any]]) -> list[Any]:
        readers = [submit(function, item) for item, function in calls]
        return [read() for read in readers]

    figures, count, handlers = {}, sizes["jobs"], sizes["handlers"]
    with ThreadPoolExecutor(handlers) as threads:
        for kinds in KINDS:
            functions = [getattr(tasks, f"kind_{number}") for number in range(kinds)]
            handle(list(enumerate(functions * max(1, 50 // kinds))))  # This warms the system up.
            calls = list(enumerate(random.Random(1).choices(functions, k=count)))
            cpu_s, start = program.family_cpu_s(), time.perf_counter()
            parts = threads.map(handle, [calls[first::handlers] for first in range(handlers)])
            results = [one for part in parts for one in part]
            figures[f"per_s_{kinds}"] = count / (time.perf_counter() - start)
            assert sorted(item for item, _ in results) == list(range(count))
    return figures | {
        "cpu_us": (program.family_cpu_s() - cpu_s) * 1e6 / count,
        "processes": len({process for _, process in results}),
    }
