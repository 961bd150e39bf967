"""The tables of `docs/performance.md`, made from `results.json`: no figure there is written by hand."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from bench.cases import CASES
from bench.preparing import PEERS, ROOT, TITAN
from bench.report import durability, how_much_better
from bench.runner import CaseResult

PAGE = ROOT / "docs" / "performance.md"
Results = Mapping[str, CaseResult]
_BLOCK = re.compile(r"(<!-- make bench: (\w+) -->\n).*?(<!-- end -->)", re.DOTALL)
_FIGURES = {(case.name, figure.key): figure for case in CASES for figure in case.figures}
_BESIDE_PEERS = (
    ("processes that do nothing", "B1", "per_s"),
    ("one-line `.py` files, a process each", "B2", "per_s"),
    ("functions that do nothing", "B3", "per_s"),
    ("a chain of functions, each hop", "B4-functions", "ms_per_hop"),
    ("a chain of processes, each hop", "B4-true", "ms_per_hop"),
    ("one function, until its result is there", "B5-function", "p50_ms"),
    ("one process, until its end is known", "B5-true", "p50_ms"),
    ("a durable write of 256 bytes, one client", "B6", "leader_1_p50_ms"),
    ("the same, 256 clients", "B6", "leader_256_per_s"),
    ("writes pause after a SIGKILL of the leader", "B7", "gap_ms"),
)


def rewritten(page: str, results: Results) -> str:
    """The page with its marked blocks made anew."""
    blocks = {
        "peers": _beside_peers(results),
        "durability": durability(),
        "commands": _commands(results),
        "tls": _tls(results),
    }
    return _BLOCK.sub(lambda at: at[1] + "\n".join(blocks[at[2]]) + "\n" + at[3], page)


def _value(results: Results, case: str, key: str, *, side: str = TITAN) -> str:
    median = results[case].sides[side].median(key) if case in results else None
    if median is None:
        return "not measured"
    figure = _FIGURES[case, key]
    return f"{median:,.{figure.digits}f} {'a second' if figure.unit == '/s' else figure.unit}"


def _ratios(results: Results, case: str, key: str) -> str:
    """The strongest peer first."""
    sides = results[case].sides
    ratios = sorted(
        (ratio, PEERS[name].title if name in PEERS else name)
        for name, side in sides.items()
        if name != TITAN and (ratio := how_much_better(_FIGURES[case, key], sides[TITAN], side))
    )
    return ", ".join(f"{ratio:.{2 if ratio < 10 else 0}f}× {name}" for ratio, name in ratios)


def _method(results: Results, *cases: str) -> Iterator[str]:
    """One sentence for each different way in which these were measured."""
    yield from dict.fromkeys(
        f"\nMedians of {one.repetitions} repetitions, {one.date[:7]}; {one.machine}."
        for case in cases
        if (one := results.get(case)) is not None
    )


def _beside_peers(results: Results) -> Iterator[str]:
    yield "| work | Titan | compared with |\n|---|---|---|"
    for work, case, key in _BESIDE_PEERS:
        if case in results:
            yield f"| {work} | {_value(results, case, key)} | {_ratios(results, case, key)} |"
    yield from _method(results, *(case for _, case, _ in _BESIDE_PEERS))


def _commands(results: Results) -> Iterator[str]:
    yield "| what | takes |\n|---|---|"
    for (case, key), figure in _FIGURES.items():
        if case == "B10":
            yield f"| {figure.title} | {_value(results, case, key)} |"
    yield from _method(results, "B10")


def _tls(results: Results) -> Iterator[str]:
    yield "| work | without TLS | with TLS |\n|---|---|---|"
    rows = [(work, f"TLS-{case}", key) for work, case, key in _BESIDE_PEERS]
    for work, case, key in rows:
        if case in results:
            safe = _value(results, case, key, side="with TLS")
            yield f"| {work} | {_value(results, case, key)} | {safe} |"
    yield from _method(results, *(case for _, case, _ in rows))
