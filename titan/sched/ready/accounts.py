"""Accounts of slot time: one for each team, each person in it, and each of their pipelines.

Among siblings the lowest `rank` is next: slot time so far, plus the slots held now for as long as jobs
usually take, over the share. The first term makes shares exact over time whatever the length of jobs; the
second keeps one account from taking all slots that come free together. Only time in which others wanted the
slots counts: see `start_waiting` and `forgive`.
"""

from __future__ import annotations

import math
from operator import attrgetter
from typing import Any, Final

_CLOCK: Final = attrgetter("clock")


class Account:
    """Times are slot milliseconds."""

    __slots__ = (
        "arrival", "booked_ms", "charges", "children", "clock", "lines", "number", "parent", "path",
        "peak", "queued", "rank", "ready", "served_at", "sets_pace", "share", "slots", "waiting",
    )  # fmt: skip

    def __init__(self, parent: Account | None = None, *, number: int = 0, share: int = 1) -> None:
        self.parent = parent
        self.path: tuple[Account, ...] = () if parent is None else (*parent.path, self)
        self.number = number  # the older wins a tie
        self.share = share
        self.children: dict[str, Account] = {}
        self.waiting: dict[Account, None] = {}  # children with ready jobs
        self.lines: dict[Any, Any] = {}  # its branch in each `FairLine` with its jobs, by root
        self.ready = 0  # of a team: how many, for people
        self.charges = 0  # its attempts and proposals
        self.slots = 0  # that those occupy
        self.queued = 0.0  # expected of those that wait on workers
        self.clock = 0.0  # time used until `booked_ms`, over the share
        self.booked_ms = 0
        self.rank = 0.0
        self.peak = 0.0  # the highest rank since `forgive`
        self.served_at: float | None = None  # its clock when it last had a turn since then
        self.sets_pace = False  # it has had a turn, and has left none unused since
        self.arrival: Account | None = None  # the last child to begin waiting since one had a turn

    def book(self, *, now_ms: int, horizon_ms: int, slots: int = 0) -> None:
        """Bring clock and rank up to now, from when on it occupies so many `slots` more."""
        self.clock += self.slots * (now_ms - self.booked_ms) / self.share
        self.booked_ms = now_ms
        self.slots += slots
        self.rank = self.clock + (self.slots * horizon_ms + self.queued) / self.share
        self.peak = max(self.peak, self.rank)

    def start_waiting(self, root: object, *, branch: object) -> None:
        """It has ready jobs in one more line. It has saved nothing while it wanted nothing.

        It begins level with those who get turns or have come since the last. Other clocks stand still:
        a stream of newcomers that began there would go before everybody else for ever.
        """
        self.lines[root] = branch
        if len(self.lines) > 1 or self.parent is None:
            return
        rivals = self.parent.waiting
        moving = [one.clock for one in rivals if one.sets_pace or one is self.parent.arrival]
        level = min(moving) if moving else max(map(_CLOCK, rivals or self.parent.children.values()))
        self._shift(max(0.0, level - self.clock))
        rivals[self] = None
        self.parent.arrival = self

    def take_turn(self) -> None:
        """One more of its jobs was placed."""
        assert self.parent is not None
        self.charges += 1
        self.served_at, self.sets_pace = self.clock, True
        self.parent.arrival = None

    def stop_waiting(self, root: object) -> None:
        """In one line less."""
        del self.lines[root]
        if not self.lines and self.parent is not None:
            del self.parent.waiting[self]
            self.ready = 0  # also if some were of runs that are forgotten

    def forgive(self) -> None:
        """Close the gap below each child that had a turn while all below it ranked better.

        Those could not use the slot: they are at a quota, less urgent, or wait for other workers. They
        must not save up for hours and then starve it. Distances on either side of the gap stay.
        """
        reach: float | None = None
        gap = 0.0
        children = sorted(self.children.values(), key=_CLOCK)
        served = [one.served_at for one in children if one.served_at is not None]
        latest = max(served, default=-math.inf)
        for child in children:
            if child.served_at is None and child.peak <= latest:
                child.sets_pace = False
            if reach is not None and child.served_at is not None:
                gap = max(gap, min(child.served_at, child.clock) - reach)
            child._shift(-gap)
            if child.lines:
                reach = child.peak if reach is None else max(reach, child.peak)
            child.peak, child.served_at = child.rank, None

    def _shift(self, by: float) -> None:
        self.clock += by
        self.rank += by
        self.peak += by
