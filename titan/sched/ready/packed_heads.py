"""Decides which packed calls the ready queue holds: the first few of each form.

The calls of a form share their lane and their account, and start in the order of their numbers. So the
queue places the same jobs as if it held them all. See `titan/fsm/backlog/DESIGN.md`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from titan import limits
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.packed import Form, PackedCall, packed
from titan.sched.ready.lane import Lane
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.ready.queue import ReadyQueue
from titan.sched.ready.turns import flow_of

_OWN_LANES: Final = Feature.EXPRESSIONS | Feature.VOLUME
_OFFERS_PER_PLAN: Final = limits.INTAKE_PER_PLAN_MAX // 4


def _has_one_lane(form: Form) -> bool:
    """Return whether nothing but their numbers tells the places of the form's calls apart."""
    return not (form.run.caller_run or form.job.features & _OWN_LANES)


def job_to_queue(call: PackedCall) -> Job:
    """Return a job that has the place of the call's own, without unpacking that if possible."""
    form = call.form
    return replace(form.job, seq=call.seq) if _has_one_lane(form) else call.jobs[form.job.id]


@dataclass(slots=True)
class _Head:
    """The head of a form: its calls with a number up to `last`."""

    last: int = 0
    offered: int = 0  # the number up to which they have been looked at
    changes: int = -1  # of the form, when nothing was left to do


class PackedHeads:
    """`offer` queues a call unless something holds it, and `withdraw` takes one out by its number."""

    def __init__(
        self,
        state: State,
        queue: ReadyQueue,
        *,
        offer: Callable[[PackedCall], None],
        withdraw: Callable[[int], None],
    ) -> None:
        self._state, self._queue = state, queue
        self._offer, self._withdraw = offer, withdraw
        self._heads: dict[Form, _Head] = {}
        self._changes = 0  # of the backlog, when nothing was left to do
        self._guest: PackedCall | None = None

    @property
    def is_behind(self) -> bool:
        """Whether `refill` has more to do."""
        return self._changes != self._state.backlog.changes

    def includes(self, call: PackedCall) -> bool:
        """Return whether the call belongs in the queue unless something holds it."""
        head = self._heads.get(call.form)
        return head is not None and call.seq <= head.last

    def start_over(self) -> None:
        """Look at every head again."""
        for head in self._heads.values():
            head.offered, head.changes = 0, -1
        if self._state.backlog.forms:
            self._changes = -1

    def refill(self) -> None:
        """Bring the heads to their size, the most urgent first, as far as one plan has time."""
        if not self.is_behind:
            return
        backlog, known = self._state.backlog, self._heads
        forms = (form for form in backlog.forms.values() if form.record.is_ready)
        self._heads = {form: known.get(form) or _Head() for form in forms}
        size = max(limits.QUEUED_PACKED_MIN, limits.QUEUED_PACKED_MAX // max(1, len(self._heads)))
        changed = [form for form, head in self._heads.items() if head.changes != form.changes]
        room = _OFFERS_PER_PLAN
        # Heads that lack their first calls go before those that only grow.
        for form in sorted(changed, key=lambda it: (self._heads[it].offered > 0, -it.job.priority)):
            most = room if len(changed) == 1 else min(room, limits.QUEUED_PACKED_MIN * 4)
            room -= self._resize(form, size=size, most=most) if room else 0
        if all(self._heads[form].changes == form.changes for form in changed):
            self._changes = backlog.changes
            self._queue.is_partial = any(map(self._outside, self._heads))

    def _resize(self, form: Form, *, size: int, most: int) -> int:
        """Offer or withdraw at most so many calls of the form, and return how many."""
        head, line = self._heads[form], form.ready
        if not _has_one_lane(form):
            size = len(line)
        count = line.count_up_to(head.last)
        if count > 2 * size + _OFFERS_PER_PLAN:  # Delayed calls have become ready ahead of others.
            last, *surplus = line.between(count - most - 1, count)
            for call in surplus:
                self._withdraw(call.seq)
            head.last, head.offered = last.seq, min(head.offered, last.seq)
            return most
        wanted = max(size, count) - line.count_up_to(head.offered)
        calls = line.after(head.offered, count=min(most, wanted))
        for call in calls:
            head.offered, head.last = call.seq, max(head.last, call.seq)
            self._offer(call)
        if len(calls) < most:
            head.offered, head.changes = head.last, form.changes
        return len(calls)

    def advance(self, form: Form) -> None:
        """Queue the next call of a form, because one is about to be proposed."""
        if (head := self._heads.get(form)) is not None:
            for call in form.ready.after(head.offered, count=1):
                head.offered, head.last = call.seq, max(head.last, call.seq)
                self._offer(call)

    @contextmanager
    def queuing(self, run: Run) -> Iterator[None]:
        """Queue a call for as long as its wait is explained, if it waits outside."""
        call = packed(run)
        if call is None or self.includes(call):
            yield
            return
        self._offer(call)
        self._guest = call
        try:
            yield
        finally:
            self._guest = None
            self._withdraw(call.seq)

    # --- counting the calls outside the queue ---------------------------------------------------

    def _outside(self, form: Form) -> int:
        is_host = self._guest is not None and self._guest.form is form
        return len(form.ready) - form.ready.count_up_to(self._heads[form].last) - is_host

    def _waiting(self) -> Iterator[tuple[Form, Lane]]:
        """Yield the forms with calls outside that nothing holds, each with the lane of its head's end."""
        for form, head in self._heads.items():
            count = form.ready.count_up_to(head.last)
            if count < len(form.ready):
                ends = reversed(form.ready.between(max(0, count - limits.QUEUED_PACKED_MIN), count))
                if queued := next(filter(None, (self._queue.find(it.seq) for it in ends)), None):
                    yield form, queued[1]

    def by_lane(self) -> Counter[Lane]:
        """Count the calls that will join each lane."""
        found = Counter[Lane]()
        for form, lane in self._waiting():
            found[lane] += self._outside(form)
        return found

    def sizes(self) -> Callable[[Lane], int]:
        """Return a function that gives a lane's size with those calls."""
        outside = self.by_lane()
        return lambda lane: lane.size + outside[lane]

    def by_namespace(self) -> Counter[str]:
        """Count the same calls by their namespace."""
        found = Counter[str]()
        for form, _ in self._waiting():
            found[form.run.namespace] += self._outside(form)
        return found

    def ahead_of(self, entry: ReadyJob, lanes: Iterable[Lane], *, namespace: str = "") -> int:
        """Count those for these lanes that certainly go first. Fair share may let others pass too."""
        state, wanted, count = self._state, dict.fromkeys(lanes), 0
        own = entry.urgency, entry.height, flow_of(state, state.runs[entry.run])
        for form, lane in self._waiting():
            if lane not in wanted or namespace not in ("", form.run.namespace):
                continue
            if -form.job.priority < entry.urgency:
                count += self._outside(form)
            elif (-form.job.priority, 0, flow_of(state, form.run)) == own:
                inside = form.ready.count_up_to(self._heads[form].last)
                count += max(0, form.ready.count_up_to(entry.place - 1) - inside)
        return count
