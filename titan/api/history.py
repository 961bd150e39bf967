"""The archive of finished runs and of the audit log. Handlers: `titan/fsm/archive/segments.py`, `audit.py`.

The leader writes the segments and decides what expires (`titan/master/history/`).
"""

from __future__ import annotations

from typing import ClassVar

import msgspec

from titan.api.base import Command
from titan.api.retention import HistoryCut
from titan.api.rules import LEADER_ONLY, Growth
from titan.ids import Digest, RunId
from titan.spec.version_gates import Since
from titan.spec.versions import Since10


class SegmentFiles(msgspec.Struct, frozen=True, kw_only=True):
    """The blobs of one pipeline's runs in a segment, each sorted. They expire together."""

    since: ClassVar[int] = Since.ARCHIVE
    ended_ms: int  # of the last of these runs
    digests: tuple[Digest, ...] = ()
    logs: tuple[Digest, ...] = ()  # packs, which other namespaces may share
    sources: tuple[Digest, ...] = ()  # those of `digests` that viewers may not download

    @property
    def held(self) -> tuple[Digest, ...]:
        """Its references."""
        return (*self.digests, *self.logs)


class Segment(msgspec.Struct, frozen=True, kw_only=True):
    """A blob with finished runs of one namespace. Sub-runs expire with their top-level run."""

    since: ClassVar[int] = Since.ARCHIVE
    digest: Digest
    namespace: str
    runs: int
    first_ms: int  # the first and the last end of a top-level run
    last_ms: int
    created_ms: int  # the last submission
    files: dict[str, SegmentFiles] = {}  # by pipeline, until they expire
    revisions: dict[str, int] = {}  # by service: the last number that its deploys have used
    roots: int = 0  # those of `runs` that are not sub-runs
    jobs: int = 0
    latest_ms: int = 0  # the last end of any run: a sub-run can be repeated by itself


class ArchiveRuns(Command, frozen=True, kw_only=True, tag="archive.runs"):
    """Replace these top-level runs and their sub-runs with the segment that holds them.

    Each has its `archive.stamp` from before it was written: if one has changed, none is replaced.
    """

    rules = LEADER_ONLY
    growth = Growth.NONE
    since: ClassVar[int] = Since.ARCHIVE
    segment: Digest
    runs: tuple[tuple[RunId, bytes], ...]


class Remainder(msgspec.Struct, frozen=True, kw_only=True):
    """A segment with some of the runs of another, and without `files`.

    `kept` has, by pipeline, the end of its last run and a little-endian bit for each blob that the
    other segment holds: whether these runs need it.
    """

    since: ClassVar[int] = Since.ARCHIVE
    segment: Segment
    kept: dict[str, tuple[int, bytes]] = {}
    roots: tuple[RunId, ...] = ()  # its top-level runs


class ReplaceSegment(Command, frozen=True, kw_only=True, tag="archive.replace"):
    """Delete the runs of a segment, except those that are in `remainders`."""

    rules = LEADER_ONLY
    growth = Growth.NONE
    since: ClassVar[int] = Since.ARCHIVE
    segment: Digest
    remainders: tuple[Remainder, ...] = ()
    cuts: tuple[HistoryCut, ...] = ()  # why


class StageRestore(Command, frozen=True, kw_only=True, tag="archive.stage"):
    """Keep a part of the records for the next `RestoreRun`. Part 0 drops all earlier parts."""

    rules = LEADER_ONLY
    growth = Growth.NONE
    since: ClassVar[int] = Since.RESTORED_RUNS
    part: int
    records: bytes


class RestoreRun(Command, frozen=True, kw_only=True, tag="archive.restore"):
    """Move a top-level run and its sub-runs back into the state. `replace` has the other runs.

    From version 11, `records` may continue with further top-level runs of the segment.
    """

    rules = LEADER_ONLY
    growth = Growth.NONE
    since: ClassVar[int] = Since.ARCHIVE
    replace: ReplaceSegment
    records: bytes  # see `titan/fsm/archive/restoring.py`
    replaced_by: RunId = RunId("")  # an archived run that has taken over its date
    is_revision: bool = False  # for a rollback, which only reads it
    parts: Since10[int] = 0  # how many staged parts come before `records`


class ExpireFiles(Command, frozen=True, kw_only=True, tag="archive.expire"):
    """Release the logs and files of these pipelines' runs in a segment."""

    rules = LEADER_ONLY
    growth = Growth.NONE
    since: ClassVar[int] = Since.ARCHIVE
    segment: Digest
    pipelines: tuple[str, ...]
    spares_cache: bool = False  # their cached results stay, with the files of those
    limit: str = ""  # as in `HistoryCut`, unless it is their age


class ExpireResults(Command, frozen=True, kw_only=True, tag="archive.expire_results"):
    """Delete the cached results of archived runs whose time is over."""

    rules = LEADER_ONLY
    growth = Growth.NONE
    since: ClassVar[int] = Since.ARCHIVE


class TakeDates(Command, frozen=True, kw_only=True, tag="archive.dates"):
    """Give a pipeline's ledger the finished runs that it has asked for, the latest dates first."""

    rules = LEADER_ONLY
    growth = Growth.ONGOING
    since: ClassVar[int] = Since.ARCHIVE
    pipeline: str  # qualified
    unread: int  # as in the ledger
    runs: bytes  # see `titan/fsm/dates/archived_dates.py`
    is_last: bool = False


class AuditSegment(msgspec.Struct, frozen=True, kw_only=True):
    """A blob with consecutive entries of the audit log about one kind of object."""

    since: ClassVar[int] = Since.ARCHIVE
    digest: Digest
    kind: str  # qualified
    first: int  # the numbers and the times of its first and last entry
    last: int
    first_ms: int
    last_ms: int
    follows_loss: bool = False  # earlier entries may have been dropped from memory


class ArchiveOrders(Command, frozen=True, kw_only=True, tag="archive.orders"):
    """Replace the oldest entries of one kind with their segment. `index` is that of the last one."""

    rules = LEADER_ONLY
    growth = Growth.NONE
    since: ClassVar[int] = Since.ARCHIVE
    segment: AuditSegment
    index: int


class ExpireOrders(Command, frozen=True, kw_only=True, tag="archive.expire_orders"):
    """Delete segments of the audit log."""

    rules = LEADER_ONLY
    growth = Growth.NONE
    since: ClassVar[int] = Since.ARCHIVE
    segments: tuple[Digest, ...]
