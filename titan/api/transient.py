"""Transient results, which stay on the worker that made them. Handlers: `titan/fsm/transient`."""

from __future__ import annotations

from typing import ClassVar, Final

from titan.api.base import ClientCommand, Command
from titan.api.rules import LEADER_ONLY, RUN, Can, Growth, Rules
from titan.errors import TransientResult
from titan.ids import AttemptId, Digest, JobId, RunId

RESULT_GONE: Final = "result_gone"  # the refusal of `StoreResult`


class DropResults(Command, frozen=True, kw_only=True, tag="transient.drop"):
    """These transient results are lost, or have no consumers left. Newer results of the jobs stay."""

    growth = Growth.NONE
    rules = LEADER_ONLY
    since: ClassVar[int] = 7
    run: RunId
    results: dict[JobId, AttemptId]  # the attempt that made each


class ReleaseResults(ClientCommand, frozen=True, kw_only=True, tag="transient.release"):
    """The futures of these calls are gone. A result is freed after its consumers, or stored if it has
    none."""

    growth = Growth.NONE
    rules = Rules(Can.CHANGE_RUNS, RUN, audit=None)
    since: ClassVar[int] = 11
    run: RunId
    jobs: tuple[JobId, ...]


class StoreResult(ClientCommand, frozen=True, kw_only=True, tag="transient.store"):
    """Have the transient result of a future stored, or recomputed if it is gone. Whoever wants to read
    it repeats this until it is no longer transient."""

    growth = Growth.ONGOING
    rules = Rules(Can.CHANGE_RUNS, RUN, audit=None)
    since: ClassVar[int] = 11
    run: RunId
    job: JobId


class RecordStoredResult(Command, frozen=True, kw_only=True, tag="transient.stored"):
    """The worker has uploaded the transient output of this attempt as the blob `digest`."""

    growth = Growth.NONE
    rules = LEADER_ONLY
    since: ClassVar[int] = 11
    run: RunId
    job: JobId
    attempt: AttemptId
    digest: Digest


def unreadable(job: str) -> TransientResult:
    """The error for a client that asks for a transient result."""
    return TransientResult(
        f"the result of '{job}' is transient: only the jobs that consume it can read it",
        hint="turn off `transient` for this job to store its result",
    )
