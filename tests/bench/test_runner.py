"""The benchmark runs what it says, and the manual shows what it has found."""

from __future__ import annotations

import subprocess
import sys

import pytest

from bench import preparing, program, pythons, summary
from bench.cases import chosen
from bench.runner import CaseResult, SideResult


def _results(names: str) -> dict[str, CaseResult]:
    """Every figure is 90,000 for Titan and 60,000 for the other sides."""
    results = {}
    for case in chosen(names):
        sides = {side.name: SideResult() for side in case.sides}
        for name, side in sides.items():
            figures = {one.key: 90_000 if name == "titan" else 60_000 for one in case.figures}
            side.add({"versions": {name: "9.9"}, "figures": figures})
        results[case.name] = CaseResult(
            date="2030-01-01", machine="test", load=(), repetitions=1, sizes={}, sides=sides
        )
    return results


def test_results_are_written_into_the_manual_with_their_version() -> None:
    results = _results("durable,programs,D1,D2,D3,D4,installed-calls")
    page = summary.rewritten(summary.PAGE.read_text(), results)
    assert "| 30 calls that each wait for ten | 90,000.00 s | 0.67× Ray |" in page
    assert page.count("Versions: titan 9.9") == page.count("<!-- make bench: ") == 5


def test_a_median_is_written_with_its_range() -> None:
    results = _results("installed-calls")
    results["installed-calls"].sides["titan"].figures["silent"] += [30_000, 120_000]
    page = summary.rewritten(summary.PAGE.read_text(), results)
    assert "| Silent calls | 90,000 (30,000–120,000) per second | 1.50× Ray |" in page


def test_a_partial_run_keeps_the_published_tables() -> None:
    page = summary.PAGE.read_text()
    assert summary.rewritten(page, _results("B1,D2")) == page


def test_checkouts_that_share_the_environments_do_not_share_that_of_titan(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(preparing, "OUT", preparing.ROOT.parent / "shared")
    own = preparing.titan_environment(preparing.ROOT)
    assert preparing.titan_environment(preparing.ROOT.parent / "another") != own


def test_a_slow_peer_gets_less_work_and_never_more() -> None:
    [case] = chosen("B3")
    dask = next(side for side in case.sides if side.name == "dask")
    assert [dask.sized({"jobs": jobs})["jobs"] for jobs in (100, 10_000)] == [100, 3000]


def test_the_cpu_time_of_a_side_includes_its_running_and_ended_descendants() -> None:
    burn = "import time\nwhile time.process_time() < 0.3: pass"
    argv = [sys.executable, "-c", burn]
    code = f"import subprocess; subprocess.run({argv!r}); print(flush=True); input()"
    before_s = program.family_cpu_s()
    pipe = subprocess.PIPE
    with subprocess.Popen([sys.executable, "-c", code], stdin=pipe, stdout=pipe) as child:
        assert child.stdout is not None
        child.stdout.readline()
        used_s = program.family_cpu_s() - before_s
        child.communicate(b"\n")
    assert used_s >= 0.25


def test_a_python_that_is_named_is_taken_or_refused_by_name() -> None:
    assert sys.version.startswith(pythons.choose(sys.executable).version)
    with pytest.raises(ValueError, match="no-such-python"):
        pythons.choose("no-such-python")
