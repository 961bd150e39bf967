"""The cluster itself: epochs, time, versions, retention, and the audit.

Handlers: `titan/fsm/cluster/epochs.py`.
"""

from __future__ import annotations

__lazy_modules__ = ["titan.api.shown"]

from typing import ClassVar

import msgspec

from titan.api.base import ClientCommand, Command, Cursor, Query
from titan.api.rules import CLUSTER, LEADER_ONLY, RUN, Audit, Can, Growth, Rules
from titan.api.shown import ACTIONS
from titan.limits import BLOB_LEASE_MS, FINISHED_JOBS_MAX, FINISHED_KEEP_MS, FINISHED_RUNS_MAX
from titan.spec.versions import Since7, Since8


class OpenEpoch(Command, frozen=True, kw_only=True, tag="epoch.open"):
    """A new leader begins its term. Entries stamped with an older epoch are refused from here on."""

    growth = Growth.NONE
    rules = LEADER_ONLY
    epoch: int  # the Raft term of the leader
    leader: str  # its address, for people
    cluster_id: str = ""  # the first epoch of all names the cluster; later ones cannot rename it


class RaiseVersion(Command, frozen=True, kw_only=True, tag="cluster.version"):
    """Every master can read the commands of this version: from here on they may be proposed."""

    growth = Growth.NONE  # a leader below the floor needs it before it can free any space
    rules = LEADER_ONLY
    version: int


class NoteOrder(Command, frozen=True, kw_only=True, tag="order.note"):
    """The leader has carried out an order that is no command: kept for the audit."""

    _audit = Audit("{cmd.kind}", "{cmd.master}", "{cmd.detail}", "{cmd.action}")
    rules = Rules(Can.INTERNAL, RUN, _audit)
    since: ClassVar[int] = 2

    action: str
    master: str  # its address; for another `kind`, the name of that object
    detail: str = ""
    kind: Since7[str] = "master"


class NoteSpansSent(Command, frozen=True, kw_only=True, tag="spans.sent"):
    """The receiver of traces has what happened up to this index: the next leader goes on behind it."""

    rules = LEADER_ONLY
    since: ClassVar[int] = 5

    until: int


def _describe_retention(cmd: SetRetention, _: object) -> str:
    names = ("runs", "jobs", "for ms", "files for ms", "bytes")
    values = (cmd.runs_max, cmd.jobs_max, cmd.keep_ms, cmd.lease_ms, cmd.bytes_max)
    newer = (("history ms", cmd.history_ms), ("from the", "defaults" if cmd.reset else None))
    fields = (
        *zip(names, values, strict=True),
        *newer,
        ("0 is", "none" if cmd.zero_lifts else None),
    )
    return ", ".join(f"{name} {value}" for name, value in fields if value is not None)


class SetRetention(ClientCommand, frozen=True, kw_only=True, tag="retention.set"):
    """Change how long what has ended is kept; None leaves it.

    A limit that is given deletes: `keep_ms` also ends the history, unless `history_ms` has been given.
    """

    growth = Growth.NONE
    rules = Rules(Can.OPERATE, CLUSTER, Audit("cluster", "retention", _describe_retention))
    since: ClassVar[int] = 2

    runs_max: int | None = None
    jobs_max: int | None = None
    keep_ms: int | None = None
    lease_ms: int | None = None
    bytes_max: Since7[int | None] = None
    history_ms: Since8[int | None] = None
    reset: Since8[bool] = False  # start from the default policy
    zero_lifts: Since8[bool] = False  # a count or `keep_ms` of 0 removes that limit


class AdvanceTime(Command, frozen=True, kw_only=True, tag="time.advance"):
    """Fire every timer that is due at the entry's `now_ms`."""

    growth = Growth.NONE
    rules = LEADER_ONLY


class Retention(msgspec.Struct, frozen=True, kw_only=True):
    """Which finished runs are kept, and for how long a blob that nothing refers to. On disk: a map."""

    runs_max: int = FINISHED_RUNS_MAX  # the newest finished ones
    jobs_max: int = FINISHED_JOBS_MAX  # of all of them together
    keep_ms: int = FINISHED_KEEP_MS  # since the end of a run
    lease_ms: int = BLOB_LEASE_MS  # since the upload of a blob, or since somebody was told of it
    grace_until_ms: Since7[int] = 0  # after downtime, no run expires by age before this time
    bytes_max: Since7[int] = 0  # of the blobs of all finished runs; 0: no limit
    history_ms: Since8[int] = 0  # the archive keeps a record until then, if that is after `keep_ms`
    archives_runs: Since8[bool] = False  # `runs_max` bounds only memory, and deletes nothing
    archives_jobs: Since8[bool] = False  # the same for `jobs_max`
    is_history_set: Since8[bool] = False  # `history_ms` is no default, so `keep_ms` leaves it

    @property
    def record_ms(self) -> int:
        """How long after its end a run is deleted."""
        return max(self.keep_ms, self.history_ms)


class GetRetention(Query, frozen=True, kw_only=True, tag="retention"):
    """How long what has ended is kept → Retention."""

    permission = Can.VIEW


class ListOrders(Query, frozen=True, kw_only=True, tag="orders"):
    """Orders that took effect, newest first → list[OrderView]. `before` is the number of the last one of
    the page before; `who` and `object` are parts, in any case; `action` is the command's exact name."""

    permission = Can.VIEW
    cursor = Cursor("before", lambda row: row.number)
    limit: int = 100
    before: int = 0
    who: str = ""
    object: str = ""
    kind: str = ""
    action: str = ""
    since_ms: int = 0
    until_ms: int = 0


class OrderView(msgspec.Struct, frozen=True, kw_only=True):
    """Who did what. `who` is what the client says of itself: through what, and who is there."""

    number: int
    index: int  # of the log
    at_ms: int
    who: str
    action: str  # run.submit, worker.mode, …
    kind: str  # of the object
    object: str
    detail: str
    shown_action: str = ""  # the canonical name of `action`

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "shown_action", ACTIONS.get(self.action, self.action))
