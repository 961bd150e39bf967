"""What people are told under faults: of each failed run at least once, each time by the same id, and of
nothing that is not so.

Receivers are slow or refuse, so leaders die between sending and saying so. Draws from a source
of its own, so that it changes nothing of what else a seed does.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from titan.errors import TitanError
from titan.fsm.channels.views import notice_view
from titan.fsm.state.model import State
from titan.master.notices.message import Fill, Message
from titan.master.process.outbound import DeliveryError
from titan.sdk.async_client import AsyncClient

if TYPE_CHECKING:
    from tests.sim.world import World

CHANNEL: Final = "ops"
_REFUSALS_MAX: Final = 2  # of one message: pauses grow, and a history ends


class Messages:
    """One channel that hears of failed runs, and everybody who receives."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"messages {world.seed}")
        self._got: Counter[str] = Counter()  # by id
        self._texts: dict[str, dict[str, None]] = {}
        self._refused: Counter[str] = Counter()
        self._is_set = False

    # --- as the carrier of every master -----------------------------------------------------------

    async def send(self, address: str, message: Message, *, fill: Fill) -> str:
        """Take it, at once or after a while; the answer may come when the leader is dead."""
        await asyncio.sleep(self._rng.random() * 0.1)
        if self._refused[message.id] < _REFUSALS_MAX and self._rng.random() < 0.2:
            self._refused[message.id] += 1
            raise DeliveryError("busy")
        for one in message.messages or (message,):  # A burst arrives as a digest.
            self._got[one.id] += 1
            self._texts.setdefault(one.id, {})[one.text] = None
            self._world.happened("message told again" if self._got[one.id] > 1 else "message told")
        await asyncio.sleep(self._rng.random() * 0.5)
        return "taken"

    # --- as a client -------------------------------------------------------------------------------

    def is_next(self) -> bool:
        """Whether a client sets the channel now."""
        return not self._is_set and self._rng.random() < 0.2

    async def tend(self, name: str, client: AsyncClient) -> None:
        """Set it."""
        try:
            await client.channels.set(CHANNEL, "sim://people", on={"failed": 0})
        except TitanError as error:
            self._world.expect(error)
            self._world.note(f"{name} does not know about the channel: {error}")
            return
        self._is_set = True

    # --- at the end --------------------------------------------------------------------------------

    def waiting(self, state: State) -> str:
        """What has not arrived, "" when all has."""
        left = [number for number, one in state.notices.items() if not one.settled_ms]
        return f"the notices {left} are not settled" if left else ""

    def judge(self, state: State) -> Iterator[str]:
        """What is wrong at the end."""
        known = {notice_view(state, one).id: one for one in state.notices.values()}
        for ident, one in known.items():
            if not one.problem and not self._got[ident]:
                yield f"notice {one.number} is settled, and nobody has got it"
        for ident, texts in self._texts.items():
            if ident not in known:
                yield f"people were told {list(texts)}, of which the state knows nothing"
            if len(texts) > 1:
                yield f"the message {ident} has said {list(texts)}"
        channel = state.channels.get(CHANNEL)
        told = {one.subject.run for one in state.notices.values()}
        for run in state.runs.values():
            is_due = channel is not None and run.created_ms > channel.set_ms
            if is_due and run.state == "FAILED" and not run.parent_run and run.id not in told:
                yield f"nobody was told that {run.id} has failed"
