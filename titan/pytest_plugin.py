"""Titan's pytest fixtures. pytest loads this module in every session, so it imports lazily."""

from __future__ import annotations

import sys
from collections.abc import Generator, Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from titan.testing.calls import LocalCalls
    from titan.testing.cluster import SharedCluster, TitanCluster


class _PlainImports:
    """Keeps pytest from rewriting the asserts of all of Titan, as it does with any plug-in's package.

    That takes seconds, and Python 3.11 can fail with `SystemError` when two threads parse modules at once.
    """

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, _: object = None, /) -> ModuleSpec | None:
        """Find a module of Titan before pytest's finder is asked."""
        return PathFinder.find_spec(name, path) if name.startswith("titan.") else None


sys.meta_path.insert(0, _PlainImports())


@pytest.fixture(scope="session")
def _titan_processes() -> Iterator[SharedCluster]:
    from titan.testing.cluster import SharedCluster

    shared = SharedCluster()
    yield shared
    shared.stop()


@pytest.fixture
def titan_cluster(_titan_processes: SharedCluster) -> Iterator[TitanCluster]:
    """A local Titan cluster with an empty namespace. Clients and `titan` commands use it by default."""
    with _titan_processes.isolated() as cluster:
        yield cluster


@pytest.fixture
def titan_calls() -> Iterator[LocalCalls]:
    """The calls that the test submits. They need no cluster, and run in the test's process."""
    from titan.testing.calls import local_calls

    with local_calls() as calls:
        yield calls


@pytest.hookimpl(hookwrapper=True)  # the older style, since this loads into any version of pytest
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Add the failed jobs to the report of a failed test."""
    report = (yield).get_result()
    cluster = getattr(item, "funcargs", {}).get("titan_cluster")
    if report.when != "call" or not report.failed or cluster is None:
        return
    from titan.testing.cluster import TitanCluster

    # A project may override the fixture.
    if isinstance(cluster, TitanCluster) and (failures := cluster._failures()):
        report.sections.append(("Titan jobs", failures))
