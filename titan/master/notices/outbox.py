"""The leader sends what the state machine has to tell people, and says in the log what has arrived.

Owns no state: the notices in the replicated state are the outbox. A leader that dies between sending and
saying so leaves the notice there, and the next one sends it again under the same id. Each channel gets one
message after the other; one that does not answer holds up nobody else. What a channel is told later goes in
one message with all that is released at the same moment.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, TypeAlias

from titan.api.channels import SettleNotice
from titan.errors import TitanError
from titan.fsm.channels.views import notice_view
from titan.fsm.state.channels import Notice
from titan.limits import NOTICE_CHARS_MAX, NOTICE_KEEP_TRYING_MS, NOTICES_SENT_AT_ONCE
from titan.master.leader.services import LeaderService
from titan.master.notices.carrier import Carrier
from titan.master.notices.mail import Mailer
from titan.master.notices.message import compose, gathered
from titan.master.notices.others import Others
from titan.master.notices.web import WebHook
from titan.master.outbound import DeliveryError
from titan.master.secrets import Secrets
from titan.spec import secrets as references
from titan.spec.channels import MAIL, SLACK, WEB, scheme_of
from titan.spec.namespaces import namespace_of, plain, spelt
from titan.spec.notify import TEST
from titan.spec.pace import release_ms

log = logging.getLogger(__name__)

_PAUSE_FIRST_S: Final = 1.0
_PAUSE_LAST_S: Final = 300.0
_Batch: TypeAlias = tuple[Notice, ...]  # one message, which goes by the number of the first


def carriers() -> dict[str, Carrier]:
    """By scheme; "" is for all others."""
    return {**dict.fromkeys((*WEB, SLACK), WebHook()), MAIL: Mailer(), "": Others()}


@dataclass
class Notifier(LeaderService):
    """Delivers notifications, with one task per channel."""

    secrets: Secrets
    now_ms: Callable[[], int]
    carriers: Mapping[str, Carrier]
    pages: str = ""

    def __post_init__(self) -> None:
        self._failures: dict[int, int] = {}  # by notice
        self._rests: dict[int, float] = {}  # notice → when it is tried again, by the loop's clock

    async def tick(self) -> None:
        """Start the deliveries that are due."""
        taken = set(self.tasks)
        for batch in self._due():
            if len(self.tasks) >= NOTICES_SENT_AT_ONCE:
                return
            notice = batch[0]
            is_test = notice.subject.kind == TEST  # nobody who tests waits for older ones
            lane = f"test {notice.number}" if is_test else notice.channel
            if lane in taken:
                continue
            taken.add(lane)
            if self._rests.get(notice.number, 0.0) <= asyncio.get_running_loop().time():
                self.spawn(lane, self._deliver(batch))

    def _due(self) -> Iterator[_Batch]:
        """What is to be sent now."""
        now_ms, held = self.now_ms(), dict[tuple[str, int], list[Notice]]()
        for notice in self.term.state.notices.values():
            if notice.settled_ms:
                continue
            sent_ms = self._release_ms(notice)
            if sent_ms == notice.at_ms:
                yield (notice,)
            elif sent_ms <= now_ms:
                held.setdefault((notice.channel, sent_ms), []).append(notice)
        yield from map(tuple, held.values())

    def _release_ms(self, notice: Notice) -> int:
        channel = self.term.state.channels.get(notice.channel)
        if channel is None or notice.subject.kind in (TEST, *channel.urgent):
            return notice.at_ms
        try:
            return release_ms(
                notice.at_ms,
                quiet=channel.quiet,
                digest=channel.digest,
                timezone=channel.timezone,
            )
        except (
            ValueError
        ) as error:  # this machine knows fewer time zones than the one that was asked
            log.warning("%s is told at once: %s", spelt(notice.channel), error)
            return notice.at_ms

    async def _deliver(self, batch: _Batch) -> None:
        notice, answer, problem = batch[0], "", ""
        number, others = notice.number, tuple(one.number for one in batch[1:])
        try:
            answer = await self._send(batch)
        except DeliveryError as error:
            if not self._is_last_try(notice, error):
                self._rest(notice, error)
                return
            problem = str(error)
        except Exception as error:  # a defect must not stop the master, nor what else is to be told
            log.exception("notice %d to %s: a defect", number, spelt(notice.channel))
            problem = f"internal error: {type(error).__name__}"
        if problem:
            log.warning("notice %d to %s is given up: %s", number, spelt(notice.channel), problem)
        self._failures.pop(number, None)
        self._rests.pop(number, None)
        await self.commit(
            SettleNotice(number=number, answer=answer, problem=problem, others=others)
        )

    def _is_last_try(self, notice: Notice, error: DeliveryError) -> bool:
        is_old = self.now_ms() - self._release_ms(notice) >= NOTICE_KEEP_TRYING_MS
        return error.is_final or is_old or notice.subject.kind == TEST

    def _rest(self, notice: Notice, error: DeliveryError) -> None:
        failures = self._failures.get(notice.number, 0)
        self._failures[notice.number] = failures + 1
        pause_s = max(error.after_s, min(_PAUSE_FIRST_S * 2 ** min(failures, 20), _PAUSE_LAST_S))
        self._rests[notice.number] = asyncio.get_running_loop().time() + pause_s
        log.info("notice %d to %s waits: %s", notice.number, spelt(notice.channel), error)

    async def _send(self, batch: _Batch) -> str:
        state, notice = self.term.state, batch[0]
        channel = state.channels.get(notice.channel)
        if channel is None:
            raise DeliveryError("the channel was removed", is_final=True)
        address = channel.address
        carrier = self.carriers.get(scheme_of(address)) or self.carriers[""]
        values = await self._values(address, channel=notice.channel)
        message = gathered(
            [compose(notice_view(state, one), pages=self.pages) for one in batch],
            timezone=channel.timezone,
        )

        def fill(text: str) -> str:
            return references.filled_in({"": text}, values.__getitem__)[""]

        try:
            return await carrier.send(address, message, fill=fill)
        except DeliveryError as error:
            text = str(error)
            for value in values.values():
                text = text.replace(value, "***")
            raise DeliveryError(
                text[:NOTICE_CHARS_MAX], is_final=error.is_final, after_s=error.after_s
            ) from None

    async def _values(self, address: str, *, channel: str) -> dict[str, str]:
        try:
            return {
                name: await self.secrets.value(
                    name, user=plain(channel), namespace=namespace_of(channel)
                )
                for name in references.names_in({"": address})
            }
        except TitanError as error:
            raise DeliveryError(f"{error}; {error.hint}" if error.hint else str(error)) from None
