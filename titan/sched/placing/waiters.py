"""Tasks that have waited and may go on: whose slot comes back, and which suspended job is resumed.

Derived from the state at each election and kept up by events. Reads the state, never changes it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from titan.api.waits import ResumeJob, ReturnSlot, Wait
from titan.fsm.kernel.events import (
    AnyEvent,
    JobChanged,
    JobsChanged,
    KeyChanged,
    MailChanged,
    RunChanged,
)
from titan.fsm.sharing import quotas
from titan.fsm.state.model import State
from titan.fsm.tasks.awaited import has_happened, suspension_of
from titan.fsm.tasks.loans import why_not_back
from titan.ids import AttemptId, WorkerId
from titan.sched.hold import JobKey
from titan.sched.placing.throttle import Throttle
from titan.sched.workers.fleet import Fleet

Topic = tuple[str, ...]
_Amounts = dict[str, dict[str, int]]  # by team and resource


class Returns:
    """Attempts that want their slots back, in the order of asking."""

    def __init__(self, state: State, fleet: Fleet, throttle: Throttle) -> None:
        self._state, self._fleet, self._throttle = state, fleet, throttle
        self.line: dict[AttemptId, None] = {}
        self.over_quota: dict[AttemptId, None] = {}  # their slots stay lent meanwhile
        self._overtaken: dict[AttemptId, None] = {}  # lacked a slot when their quota had room
        self._proposed: dict[AttemptId, None] = {}
        lent = ((one.lent.recalled, one.id) for one in state.attempts.values() if one.lent)
        for _, number in sorted(lent):
            self.look_at(number)

    def look_at(self, number: AttemptId) -> None:
        """The attempt's loan has changed, or it has ended."""
        attempt = self._state.attempts.get(number)
        if attempt is not None and attempt.lent is not None and attempt.lent.recalled:
            self.line[number] = None
            return
        for table in (self.line, self.over_quota, self._overtaken):
            table.pop(number, None)

    def propose(self) -> Iterator[ReturnSlot]:
        """One for each worker at a time. Nobody there passes one who waits for slots; one who waits for
        something else holds up nobody."""
        taken = self._proposed_amounts()
        held_up: set[WorkerId] = set()
        first_left: dict[str, AttemptId] = {}  # by team
        for number in self.line:
            attempt = self._state.attempts[number]
            if attempt.process in self._state.workers[attempt.worker].shared:
                if number not in self._proposed:  # Its process has a slot, so it passes nobody.
                    self._proposed[number] = None
                    yield ReturnSlot(attempt=number)
                continue
            if attempt.worker in held_up and not self._state.teams:
                continue
            run = self._state.runs[attempt.run]
            if number in self._proposed:
                held_up.add(attempt.worker)
            elif self._fits_quota(number, taken):
                is_behind = attempt.worker in held_up
                kept = [one.need.demand for one in self._fleet.kept.get(attempt.worker, ())]
                lacking = "slots" if is_behind else why_not_back(self._state, attempt, kept=kept)
                if lacking in ("", "slots"):
                    held_up.add(attempt.worker)
                if lacking:
                    first_left.setdefault(run.namespace, number)
                    continue
                if run.namespace in first_left:
                    self._overtaken[first_left[run.namespace]] = None
                self._proposed[number] = None
                self._count(number, taken)
                yield ReturnSlot(attempt=number)

    def check_quotas(self) -> list[AttemptId]:
        """Bring `over_quota` up to date; answers who has joined or left it. One that was overtaken
        keeps its slot, or it might never find slot and quota free at once."""
        taken, before = self._proposed_amounts(), self.over_quota
        asked = (
            one for one in self.line if one not in self._proposed and one not in self._overtaken
        )
        self.over_quota = {one: None for one in asked if not self._fits_quota(one, taken)}
        return sorted(before.keys() ^ self.over_quota.keys())

    def _fits_quota(self, number: AttemptId, taken: _Amounts) -> bool:
        attempt = self._state.attempts[number]
        team = self._state.runs[attempt.run].namespace
        return quotas.fits_again(self._state, attempt, beside=taken.get(team))

    def _proposed_amounts(self) -> _Amounts:
        taken = {team: dict(amounts) for team, amounts in self._throttle.kept.items()}
        for number in self._proposed:
            if number in self.line:
                self._count(number, taken)
        return taken

    def _count(self, number: AttemptId, taken: _Amounts) -> None:
        attempt = self._state.attempts[number]
        run = self._state.runs[attempt.run]
        quotas.add(taken.setdefault(run.namespace, {}), run.jobs[attempt.job].demand)

    def settled(self, command: ReturnSlot) -> None:
        """The proposal was applied or came to nothing."""
        self._proposed.pop(command.attempt, None)


class Resumptions:
    """Suspended jobs by what they wait for. An event costs in proportion to those whom it concerns."""

    def __init__(self, state: State) -> None:
        self._state = state
        self.topics: dict[JobKey, tuple[Topic, ...]] = {}
        self._waiting: dict[Topic, dict[JobKey, None]] = {}
        self.due: dict[JobKey, None] = {}

    def look_at(self, key: JobKey) -> None:
        """The job was suspended, or a proposal to resume it is settled."""
        self.due[key] = None

    def observe(self, events: Iterable[AnyEvent]) -> None:
        """Note whom these may concern."""
        for event in events:
            for topic in _topics_of_event(event):
                self.due.update(self._waiting.get(topic, {}))

    def propose(self, *, limit: int) -> Iterator[ResumeJob]:
        """Look at so many of those; each that is proposed is forgotten until `look_at`."""
        for _ in range(min(limit, len(self.due))):
            key, _ = self.due.popitem()
            self._forget(key)
            run, job = self._state.runs.get(key[0]), self._state.job(*key)
            if run is None or job is None or (suspension := suspension_of(run, job)) is None:
                continue
            if any(has_happened(self._state, run, job, wait) for wait in suspension.waits):
                yield ResumeJob(run=run.id, job=job.id)
                continue
            self.topics[key] = tuple(dict.fromkeys(_topics_of_waits(key, suspension.waits)))
            for topic in self.topics[key]:
                self._waiting.setdefault(topic, {})[key] = None

    def _forget(self, key: JobKey) -> None:
        for topic in self.topics.pop(key, ()):
            del self._waiting[topic][key]
            if not self._waiting[topic]:
                del self._waiting[topic]


def _topics_of_waits(key: JobKey, waits: Iterable[Wait]) -> Iterator[Topic]:
    yield "job", *key  # to be forgotten when it is cancelled or starts
    yield "run", key[0]
    for wait in waits:
        if wait.signal:
            yield "mail", *key
            yield "mail", key[0], ""
        elif wait.key:
            yield "key", wait.key
        elif wait.run:
            yield "run", wait.run
            yield from (("job", wait.run, name) for name in wait.jobs)


def _topics_of_event(event: AnyEvent) -> Iterator[Topic]:
    if isinstance(event, JobChanged):
        yield "job", event.run, event.job
    elif isinstance(event, JobsChanged):
        yield from (("job", event.run, name) for name in event.jobs)
    elif isinstance(event, RunChanged) and event.over:
        yield "run", event.run
    elif isinstance(event, KeyChanged):
        yield "key", event.key
    elif isinstance(event, MailChanged):
        yield "mail", event.run, event.job
