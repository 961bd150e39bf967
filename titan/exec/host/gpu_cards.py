"""Which job has which GPU. A job is shown its own cards by an environment variable, as Slurm does it.

The worker alone decides: it knows when a card is really free, also while no master leads, and whoever
leads next hears of it by the next heartbeat. The planner follows these choices
(`titan/sched/workers/cards.py`). A job may still have to wait, for the card of one that is being killed or
after a choice that the planner did not foresee, and spends no timeout on that. Where more `gpus` are
declared than there are cards, jobs share them.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from titan.exec.host.gpus import ALL_CARDS, CUDA, Card, Cards
from titan.ids import AttemptId
from titan.spec.gpu_shares import WHOLE, share_of
from titan.spec.model import JobSpec
from titan.wire.messages import CardUse


class GpuCards:
    """See the module. `count`: how many the worker offers."""

    def __init__(self, found: Cards, *, count: int) -> None:
        cards = found.cards or tuple(Card(str(number)) for number in range(count))
        self._variable: Final = os.fsencode(found.variable)
        self._places = [cards[place % len(cards)] for place in range(count)]
        every = Card(ALL_CARDS, node="" if found.variable == CUDA else "/dev/dri")
        self._all: Final = (every,) if found.cards else ()  # not those that are only declared
        self._free = [WHOLE] * count  # thousandths of each place
        self._held: dict[AttemptId, tuple[int, ...]] = {}  # places
        self._shares: dict[AttemptId, int] = {}  # thousandths of each of them
        self._lent: set[AttemptId] = set()
        self._given_back = asyncio.Event()

    def take(
        self,
        attempt: AttemptId,
        spec: JobSpec,
        *,
        borrows: bool = False,
        prefers: Collection[str] = (),
    ) -> bool:
        """Give the attempt what it asks for; whether there was enough.

        `borrows`: lent cards too. `prefers`: cards on which a process for it is waiting.
        """
        room = self._with_lent() if borrows else self._free
        count = min(spec.resources.get("gpus", 0), len(self._places))
        if count:
            places = [place for place, free in enumerate(room) if free == WHOLE]
            places.sort(key=lambda place: self._places[place].name not in prefers)
            places = sorted(places[:count])
            return len(places) == count and self._give(attempt, places, WHOLE)
        if not self._places or not share_of(spec.resources, card_mb=0):
            return True
        fitting = []
        for place, free in enumerate(room):
            share = share_of(spec.resources, card_mb=self._places[place].memory_mb)
            if share <= free:
                is_cold = self._places[place].name not in prefers
                fitting.append(
                    (is_cold, free - share, place, share)
                )  # the fullest: others stay whole
        if not fitting:
            return False
        _, _, place, share = min(fitting)
        return self._give(attempt, [place], share)

    def shares(self, attempt: AttemptId) -> tuple[tuple[str, int], ...]:
        """The attempt's GPUs by name, each with its share in thousandths."""
        held = self._held.get(attempt, ())
        return tuple((self._places[place].name, self._shares[attempt]) for place in held)

    def free_beside(self, attempt: AttemptId) -> dict[str, int]:
        """The thousandths that no attempt has of this attempt's GPUs, by name."""
        return {self._places[n].name: self._free[n] for n in self._held.get(attempt, ())}

    def adopt(self, attempt: AttemptId, shares: Iterable[tuple[str, int]]) -> None:
        """Reserve the GPUs that an adopted attempt uses, as far as this worker still offers them."""
        places: list[int] = []
        share = 0
        for name, share in shares:
            named = [
                n for n, one in enumerate(self._places) if one.name == name and n not in places
            ]
            places += ([n for n in named if self._free[n] >= share] or named)[:1]
        if places:
            self._give(attempt, places, share)

    def _with_lent(self) -> list[int]:
        room = list(self._free)
        for attempt in self._lent:
            for place in self._held[attempt]:
                room[place] += self._shares[attempt]
        return room

    def lend(self, attempt: AttemptId, *, is_lent: bool) -> None:
        """The attempt waits, or goes on."""
        if is_lent and attempt in self._held:
            self._lent.add(attempt)
            self._given_back.set()
        else:
            self._lent.discard(attempt)

    def _give(self, attempt: AttemptId, places: list[int], share: int) -> bool:
        for place in places:
            self._free[place] -= share
        self._held[attempt], self._shares[attempt] = tuple(places), share
        return True

    async def wait(self, attempt: AttemptId, spec: JobSpec, *, borrows: bool = False) -> None:
        """The same once others have given back theirs."""
        while not self.take(attempt, spec, borrows=borrows):
            self._given_back.clear()
            await self._given_back.wait()

    def give_back(self, attempt: AttemptId) -> None:
        """The attempt is over."""
        if (held := self._held.pop(attempt, None)) is not None:
            self._lent.discard(attempt)
            share = self._shares.pop(attempt)
            for place in held:
                self._free[place] += share
            self._given_back.set()

    def of(self, attempt: AttemptId) -> tuple[str, ...]:
        """The cards of an attempt, by name."""
        return tuple(card.name for card in self._of(attempt))

    def _of(self, attempt: AttemptId) -> tuple[Card, ...]:
        return tuple(dict.fromkeys(self._places[place] for place in self._held.get(attempt, ())))

    def env(self, attempt: AttemptId) -> Mapping[bytes, bytes]:
        """What shows its process these cards and no other; nothing when it has asked for none."""
        cards = self.of(attempt)
        return {self._variable: os.fsencode(",".join(cards))} if cards else {}

    def devices(self, attempt: AttemptId) -> tuple[Card, ...]:
        """Return what a container or sandbox needs for an attempt's cards.

        A card is passed alone only if it has a UUID and a device of its own, which none has in WSL.
        Otherwise all are passed, and the variable selects among them.
        """
        cards = self._of(attempt)
        is_separate = all(card.node and not card.name.isdecimal() for card in cards)
        return cards if is_separate else self._all

    @property
    def uses(self) -> tuple[CardUse, ...]:
        """Every card with the attempts that have it."""
        found: dict[str, list[AttemptId]] = {card.name: [] for card in self._places}
        for attempt in self._held:
            for name in self.of(attempt):
                found[name].append(attempt)
        memory = {card.name: card.memory_mb for card in self._places}
        return tuple(
            CardUse(name=name, memory_mb=memory[name], attempts=tuple(attempts))
            for name, attempts in found.items()
        )
