"""Answers that need one pass over all runs, which a master divides into slices."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import Generic, TypeVar

from titan.fsm.activity.summaries import newest_first
from titan.fsm.state.model import Run, State

Q = TypeVar("Q")
A = TypeVar("A")


class Scan(ABC, Generic[Q, A]):
    """Collects the answer to one query. Entries may be applied between its calls."""

    @abstractmethod
    def __init__(self, query: Q) -> None: ...

    @abstractmethod
    def add(self, runs: Iterable[Run]) -> None:
        """Take in the next runs, newest first."""

    @abstractmethod
    def answer(self, state: State) -> A:
        """Return the answer. Runs may have changed or left the state since they were added."""

    @classmethod
    def at_once(cls, state: State, query: Q) -> A:
        """Answer the query in a single step."""
        scan = cls(query)
        scan.add(newest_first(state))
        return scan.answer(state)


def still_kept(state: State, runs: Iterable[Run]) -> list[Run]:
    """Return the current records of the runs that the state still has."""
    return [state.runs[run.id] for run in runs if run.id in state.runs]
