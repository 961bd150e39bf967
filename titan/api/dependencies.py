"""The leader's commands about dependencies between runs. Handlers: `titan/fsm/jobs/dependencies.py`."""

from __future__ import annotations

from typing import ClassVar

import msgspec

from titan.api.base import Command
from titan.api.rules import LEADER_ONLY, Growth
from titan.api.states import JobState
from titan.ids import JobId, RunId
from titan.spec.model import BlobRef


class SourceOutcome(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How the source of a dependency has ended."""

    since: ClassVar[int] = 11
    state: JobState
    created_ms: int  # of its run
    reason: str = ""
    output: bytes = b""
    notes: bytes = b""
    blob: BlobRef | None = None  # of a large output
    is_transient: bool = False


class ArchivedInput(msgspec.Struct, frozen=True):
    """A dependency, and the outcome of its source. That is None if the archive lacks the source."""

    since: ClassVar[int] = 11
    run: RunId
    job: JobId
    outcome: SourceOutcome | None = None
    is_outdated: bool = False  # The archive was not read, so the dependency must look again.


class SupplyInputs(Command, frozen=True, kw_only=True, tag="dependencies.supply"):
    """Resolve dependencies with what the leader has found in the archive."""

    growth = Growth.ONGOING
    rules = LEADER_ONLY
    since: ClassVar[int] = 11
    inputs: tuple[ArchivedInput, ...]


class AdoptDependencies(Command, frozen=True, kw_only=True, tag="dependencies.adopt"):
    """Take dependencies that were submitted before version 11 from the workers and the queue."""

    growth = Growth.NONE
    rules = LEADER_ONLY
    since: ClassVar[int] = 11
    run: RunId
    jobs: tuple[JobId, ...]
