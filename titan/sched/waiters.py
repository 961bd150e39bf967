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
from titan.fsm.state.model import State
from titan.fsm.waits.awaited import has_happened, suspension_of
from titan.fsm.waits.loans import why_not_back
from titan.ids import AttemptId, WorkerId
from titan.sched.worker_load import JobKey

Topic = tuple[str, ...]


class Returns:
    """Attempts that want their slots back, in a line for each worker."""

    def __init__(self, state: State) -> None:
        self._state = state
        self.lines: dict[WorkerId, dict[AttemptId, None]] = {}
        self._proposed: dict[AttemptId, None] = {}
        lent = ((one.lent.recalled, one.id) for one in state.attempts.values() if one.lent)
        for _, number in sorted(lent):
            self.look_at(number, state.attempts[number].worker)

    def look_at(self, number: AttemptId, worker: WorkerId) -> None:
        """The attempt's loan has changed, or it has ended."""
        attempt = self._state.attempts.get(number)
        if attempt is not None and attempt.lent is not None and attempt.lent.recalled:
            self.lines.setdefault(worker, {})[number] = None
        elif number in self.lines.get(worker, ()):
            del self.lines[worker][number]
            if not self.lines[worker]:
                del self.lines[worker]

    def propose(self) -> Iterator[ReturnSlot]:
        """One for each worker at a time. Nobody passes one who waits for slots; one who waits for
        something else holds up nobody."""
        for line in self.lines.values():
            for number in line:
                if number in self._proposed:
                    break
                lacking = why_not_back(self._state, self._state.attempts[number])
                if not lacking:
                    self._proposed[number] = None
                    yield ReturnSlot(attempt=number)
                if lacking in ("", "slots"):
                    break

    def settled(self, command: ReturnSlot) -> None:
        """The proposal was applied or came to nothing."""
        self._proposed.pop(command.attempt, None)


class Resumptions:
    """Suspended jobs by what they wait for. An event costs in proportion to those whom it concerns."""

    def __init__(self, state: State) -> None:
        self._state = state
        self.topics: dict[JobKey, tuple[Topic, ...]] = {}
        self._waiting: dict[Topic, dict[JobKey, None]] = {}
        self.due: dict[JobKey, None] = {
            (run.id, job): None for run in state.runs.values() for job in run.suspended
        }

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
