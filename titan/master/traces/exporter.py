"""The leader sends spans; every master keeps those that may still have to be sent.

A master makes the spans of what ends as it applies the log, and forgets them once the log says that the
receiver has them. So the next leader goes on where the last one stopped. What was sent and not yet noted is
sent twice, under the same ids. The queue has a bound: beyond it the oldest are dropped and counted.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from titan import __version__
from titan.api.cluster import NoteSpansSent
from titan.common.backoff import Backoff
from titan.errors import UserError
from titan.fsm.kernel.events import AnyEvent, SpansSent, StateReplaced
from titan.fsm.state.model import Attempt
from titan.limits import SPANS_SENT_AT_ONCE, SPANS_WAITING_MAX
from titan.master.leader.leadership import Leadership
from titan.master.leader.services import LeaderService
from titan.master.process.outbound import DeliveryError
from titan.master.state.replica import Replica
from titan.master.traces import otlp, settings
from titan.master.traces.settings import Settings
from titan.master.traces.spans import Span, context_of_attempt, ended

log = logging.getLogger(__name__)

PERIOD_S: Final = 1.0
REQUESTS_PER_NOTE: Final = 8  # each note is an entry of the log
PAUSE_LAST_S: Final = 60.0
OLD_MS: Final = 600_000  # what a master makes up for after a longer rest was sent by others


class Traces:
    """Off unless the environment names a receiver."""

    def __init__(self, replica: Replica, *, now_ms: Callable[[], int], pages: str = "") -> None:
        self._replica = replica
        self._now_ms = now_ms
        self._pages = pages
        self._settings: Settings | None = None
        self._waiting: deque[tuple[int, Span]] = deque()
        self._term: Leadership | None = None
        self.dropped = 0
        self.problem = ""  # why spans do not arrive, "" when they do

    def set_up(self, environment: Mapping[str, str]) -> bool:
        """Whether there is anything to do. What is wrong is told and holds up nothing."""
        try:
            self._settings = settings.read(environment)
            if self._settings is None:
                return False
            otlp.needed()
        except UserError as error:
            self._settings = None
            self.problem = f"{error}; {error.hint}" if error.hint else str(error)
            log.warning("no traces: %s", self.problem)
            return False
        self._replica.listen(self.on_applied, is_observer=True)
        return True

    def header_of(self, attempt: Attempt) -> str:
        """The `TRACEPARENT` of a job; "" when there is no trace."""
        state = self._replica.state
        if self._settings is None:  # a trace that others have begun passes by
            return state.runs[attempt.run].trace
        if state.version < NoteSpansSent.since:
            return ""
        return str(context_of_attempt(state, attempt, sampler=self._settings.samples))

    def on_applied(self, index: int, events: Sequence[AnyEvent]) -> None:
        """An entry was applied on this master."""
        state, waiting = self._replica.state, self._waiting
        assert self._settings is not None
        if not events or state.version < NoteSpansSent.since:
            return
        if isinstance(events[0], StateReplaced):
            waiting.clear()
            return
        if isinstance(events[0], SpansSent):
            while waiting and waiting[0][0] <= events[0].until:
                waiting.popleft()
        if self._now_ms() - state.now_ms > OLD_MS:
            return
        for span in ended(state, events, sampler=self._settings.samples, pages=self._pages):
            if len(waiting) >= SPANS_WAITING_MAX:
                waiting.popleft()
                self.dropped += self._term is not None and self._term.is_on
            waiting.append((index, span))

    async def export(self, term: Leadership, *, pause_s: float) -> float:
        """Send the queued spans after a pause of `pause_s`. Returns the next pause."""
        self._term = term
        try:
            await self._send(term)
        except DeliveryError as error:
            if not self.problem:
                log.warning("traces wait: %s", error)
            self.problem = str(error)
            return max(error.after_s, Backoff(max(pause_s, PERIOD_S), cap=PAUSE_LAST_S).delay(1))
        return 0.0 if len(self._waiting) >= SPANS_SENT_AT_ONCE else PERIOD_S

    async def _send(self, led: Leadership) -> None:
        """Some requests, and a note of how far they went."""
        until = 0
        try:
            for _ in range(REQUESTS_PER_NOTE):
                count = min(len(self._waiting), SPANS_SENT_AT_ONCE)
                batch = [self._waiting.popleft() for _ in range(count)]
                if not batch:
                    break
                try:
                    await self._send_one([span for _, span in batch])
                except (DeliveryError, asyncio.CancelledError):
                    self._waiting.extendleft(reversed(batch))
                    raise
                last = batch[-1][0]
                until = last - 1 if self._waiting and self._waiting[0][0] == last else last
        finally:
            if until and led.is_on:
                await led.propose(NoteSpansSent(until=until))

    async def _send_one(self, spans: list[Span]) -> None:
        assert self._settings is not None
        cluster = {"titan.cluster.id": self._replica.state.cluster_id}
        body = await asyncio.to_thread(
            otlp.encoded, spans, self._settings.resource | cluster, version=__version__
        )
        try:
            refused = await otlp.send(self._settings, body)
        except DeliveryError as error:
            if not error.is_final:
                raise
            refused, self.problem = len(spans), str(error)
        else:
            self.problem = f"the collector rejected {refused} spans" if refused else ""
        if refused:
            self.dropped += refused
            log.warning("dropped %d spans: %s", refused, self.problem)


@dataclass
class TraceExporter(LeaderService):
    """Sends the spans that `traces` has queued."""

    traces: Traces

    async def tick(self) -> None:
        """Export, and back off while the receiver fails."""
        self.period_s = await self.traces.export(self.term, pause_s=self.period_s)
