"""The benchmark runs what it says, and the manual shows what it has found."""

from __future__ import annotations

import sys

import pytest

from bench import pythons, report, summary
from bench.cases import chosen


def test_the_figures_of_the_manual_are_those_of_the_results() -> None:
    page, results = summary.PAGE.read_text(), report.load()
    assert summary.rewritten(page, results) == page, "make bench writes its tables"
    results["B1"].sides["titan"].figures["per_s"] = [90_000.0]
    results["B1"].sides["ray"].figures["per_s"] = [60_000.0]
    assert "| 90,000 a second | 1.50× Ray, " in summary.rewritten(page, results)


def test_a_slow_peer_gets_less_work_and_never_more() -> None:
    [case] = chosen("B3")
    dask = next(side for side in case.sides if side.name == "dask")
    assert [dask.sized({"jobs": jobs})["jobs"] for jobs in (100, 10_000)] == [100, 3000]


def test_a_python_that_is_named_is_taken_or_refused_by_name() -> None:
    assert sys.version.startswith(pythons.choose(sys.executable).version)
    with pytest.raises(ValueError, match="no-such-python"):
        pythons.choose("no-such-python")
