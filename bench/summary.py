"""Writes benchmark results into the marked tables of `docs/reference/benchmarks.md`."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from bench.cases import CASES
from bench.preparing import PEERS, ROOT, TITAN
from bench.programs import PROGRAMS
from bench.report import how_much_better, spread
from bench.runner import CaseResult

PAGE = ROOT / "docs" / "reference" / "benchmarks.md"
Results = Mapping[str, CaseResult]
_BLOCK = re.compile(r"(<!-- make bench: (\w+) -->\n).*?(<!-- end -->)", re.DOTALL)
_FIGURES = {(case.name, figure.key): figure for case in CASES for figure in case.figures}
_MAPS = [
    (figure.title, case, key)
    for (case, key), figure in _FIGURES.items()
    if case == "installed-calls"
]
_FUTURES = [(case.work, case.name, "took_s") for case in CASES if case.name.startswith("D")]
_PROGRAMS = [
    (one.work[0].upper() + one.work[1:], f"programs-{name}", "took_s")
    for name, one in PROGRAMS.items()
]
_DURABLE = [
    (f"{nodes}: {figure.title}", case, key)
    for nodes, name in (("Three nodes", "durable-3"), ("One node", "durable-1"))
    for (case, key), figure in _FIGURES.items()
    if case == name
]
_OBJECTS = [
    (figure.title.capitalize(), case, key)
    for (case, key), figure in _FIGURES.items()
    if case == "durable-objects" and figure.is_rate
]
_TABLES = {
    "durable": _DURABLE,
    "objects": _OBJECTS,
    "programs": _PROGRAMS,
    "futures": _FUTURES,
    "maps": _MAPS,
}


def rewritten(page: str, results: Results) -> str:
    """Returns the page with updated tables. A table stays as it is unless all its cases have results."""

    def replace(block: re.Match[str]) -> str:
        rows = _TABLES[block[2]]
        cases = [case for _, case, _ in rows]
        if not all(case in results for case in cases):
            return block[0]
        lines = (*_beside_peers(results, rows), *_method(results, *cases))
        return "\n".join((block[1], *lines, "", block[3]))

    return _BLOCK.sub(replace, page)


def _value(results: Results, case: str, key: str) -> str:
    if not (values := results[case].sides[TITAN].figures.get(key)):
        return "not measured"
    figure = _FIGURES[case, key]
    unit = "per second" if figure.unit == "/s" else figure.unit
    return f"{spread(values, digits=figure.digits)} {unit}"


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
    """Yields one paragraph for each distinct setup, with the versions that were measured."""
    setups: dict[str, list[str]] = {}
    names: dict[str, list[str]] = {}
    for case in dict.fromkeys(cases):
        one = results[case]
        how = (
            f"Medians of {one.repetitions} repetitions"
            if one.repetitions > 1
            else "One measurement"
        )
        setup = f"{how}, {one.date[:7]}; {one.machine}."
        names.setdefault(setup, []).append(case)
        setups.setdefault(setup, []).extend(
            f"{name} {version}"
            for side in one.sides.values()
            for name, version in side.versions.items()
            if name != "python"
        )
    for setup, versions in setups.items():
        which = f"{', '.join(names[setup])}: " if len(setups) > 1 else ""
        yield f"\n{which}{setup}\nVersions: {', '.join(dict.fromkeys(versions))}."


def _beside_peers(results: Results, rows: Iterable[tuple[str, str, str]]) -> Iterator[str]:
    yield "| Workload | Titan | Compared with |\n|---|---|---|"
    for work, case, key in rows:
        yield f"| {work} | {_value(results, case, key)} | {_ratios(results, case, key)} |"
