"""Notices a run whose calls spend most of their time starting processes that edition 3 would reuse."""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from titan.exec.functions.orders import is_shared
from titan.limits import SLOW_STARTS_CALLS_MIN, SLOW_STARTS_MS_MIN, SLOW_STARTS_RUNS_MAX
from titan.spec import editions
from titan.spec.model import JobSpec


def is_avoidable(spec: JobSpec) -> bool:
    """Tell whether a job that has a process of its own would share one in edition 3."""
    is_older_call = spec.call is not None and spec.edition < editions.CONTRACT
    return is_older_call and is_shared(replace(spec, edition=editions.CONTRACT))


@dataclass(slots=True)
class _Totals:
    calls: int = 0
    start_us: int = 0
    function_us: int = 0
    is_reported: bool = False


class StartCosts:
    """Holds the totals of the runs that have made such calls most recently."""

    def __init__(self) -> None:
        self._by_run: dict[str, _Totals] = {}

    def add(self, run: str, *, process_us: int, function_us: int) -> bool:
        """Count a call, and tell whether its caller should hear of the cost. One caller in a run does."""
        totals = self._by_run.pop(run, _Totals())
        self._by_run[run] = totals
        if len(self._by_run) > SLOW_STARTS_RUNS_MAX:
            del self._by_run[next(iter(self._by_run))]
        if totals.is_reported:
            return False
        totals.calls += 1
        totals.start_us += process_us - function_us
        totals.function_us += function_us
        bearable_us = max(totals.function_us, SLOW_STARTS_MS_MIN * 1000)
        totals.is_reported = totals.calls >= SLOW_STARTS_CALLS_MIN and totals.start_us > bearable_us
        return totals.is_reported
