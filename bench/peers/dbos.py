"""DBOS on one PostgreSQL server. Its workflows run in the calling process."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from importlib.metadata import version
from typing import Any

from dbos import DBOS

from bench import program
from bench.peers import postgres

SLOTS = 2


@DBOS.step()
def increment(number: int) -> int:
    return number + 1


@DBOS.workflow()
def count_up(number: int, steps: int) -> int:
    for _ in range(steps):
        number = increment(number)
    return number


@contextlib.contextmanager
def launched() -> Iterator[None]:
    """Start DBOS on a new database, without its telemetry and its administration server."""
    with postgres.server() as url:
        quiet = {"enable_otlp": False, "run_admin_server": False, "log_level": "WARNING"}
        DBOS(config={"name": "bench", "system_database_url": url, **quiet})
        DBOS.launch()
        try:
            yield
        finally:
            DBOS.destroy()


def steps(sizes: Mapping[str, Any]) -> program.Figures:
    with launched(), ThreadPoolExecutor(SLOTS) as slots:
        return program.step_figures(
            lambda starts, steps: list(slots.map(lambda start: count_up(start, steps), starts)),
            sizes,
        )


if __name__ == "__main__":
    program.main(
        {"steps": steps},
        versions=lambda: {"dbos": version("dbos"), "postgresql": postgres.version()},
    )
