"""The records of triggers: what starts a pipeline, and what became of the events."""

from __future__ import annotations

from hashlib import blake2b
from typing import ClassVar

import msgspec

from titan.ids import RunId, run_id_of
from titan.spec.model import TriggerSpec
from titan.spec.versions import Since7


class Happened(msgspec.Struct, frozen=True, array_like=True):
    """What became of one event. An array on disk: new fields go to the end, with a default."""

    since: ClassVar[int] = 5
    id: str
    at_ms: int
    outcome: str  # started | skipped | failed
    run: RunId = RunId("")
    what: str = ""
    why: str = ""
    repeats: int = 0


class Waiting(msgspec.Struct, frozen=True, array_like=True):
    """Something has happened at this index of the log, and the leader has not looked at it yet."""

    since: ClassVar[int] = 5
    at: int
    hops: int = 0  # how many events of the cluster itself led to it, one after the other


class Trigger(msgspec.Struct, kw_only=True):
    """One trigger. `revision` is the index of the log that declared it: an event that was judged by an
    older declaration is refused."""

    since: ClassVar[int] = 5
    name: str
    pipeline: str
    spec: TriggerSpec
    owner: str = ""
    token: str = ""  # the access token that declared it, for the runs it starts
    revision: int = 0
    created: int = 0  # the index that made it; part of the ids of its runs
    set_ms: int = 0
    is_paused: bool = False
    seen: dict[RunId, bool] = {}  # the id of the run of each event, and whether there was one
    waiting: dict[str, Waiting] = {}  # by run or key, oldest first
    events: tuple[Happened, ...] = ()  # the newest last
    counts: dict[str, int] = {}  # of all events, by outcome
    lost: int = 0  # events that nobody looked at, since too many waited
    problem: str = ""  # why events cannot be received now
    last_error: Since7[str] = ""
    last_error_ms: Since7[int] = 0
    rejected: Since7[tuple[Happened, ...]] = ()  # apart from `events`: anyone can cause them
    from_file: Since7[bool] = False  # declared by its pipeline's file

    def run_of(self, event: str) -> RunId:
        """The id of the run that the event starts, if it starts one."""
        text = f"trigger\0{self.name}\0{self.created}\0{event}"
        return run_id_of(int.from_bytes(blake2b(text.encode(), digest_size=13).digest(), "big"))
