"""Users and the recovery key under faults: a removal is atomic, and an acknowledged one is never undone.

Draws from its own random source, so that it does not change what else a seed does.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from tests.sim.declaring import declare
from titan.api.backups import SetRecoveryKey
from titan.api.pipelines import SavePipeline
from titan.api.schedules import SetSchedule
from titan.api.security import AddAccessToken
from titan.errors import TitanError
from titan.fsm.state.model import State
from titan.ids import JobId
from titan.limits import DAY_MS
from titan.sdk.async_client import AsyncClient
from titan.spec.model import ScheduleSpec

if TYPE_CHECKING:
    from tests.sim.world import World

_SUCCESSOR: Final = "successor"
_PIPELINE: Final = "yearly"
_YEARLY: Final = ScheduleSpec(cron="0 0 29 2 *")


class People:
    """Each user gets a token and a schedule, and is then removed in favor of a successor."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"people {world.seed}")
        self._names: list[str] = []
        self._removed: list[str] = []
        self._recovery_key = self._rng.randbytes(32).hex()
        self._has_recovery_key = False

    async def tend(self, name: str, client: AsyncClient) -> None:
        if self._rng.random() >= 0.01:
            return
        try:
            await self._come_and_go(client)
            await client._session.write(SetRecoveryKey(public_key=self._recovery_key))
            self._has_recovery_key = True
        except TitanError as error:
            self._world.expect(error)
            self._world.note(f"{name} does not know how a change of users ended: {error}")

    async def _come_and_go(self, client: AsyncClient) -> None:
        user = f"user{len(self._names)}"
        self._names.append(user)
        for one in (_SUCCESSOR, user):
            await client.users.set(one, role="submitter")
        digest = self._rng.randbytes(32)
        await client._session.write(
            AddAccessToken(id=user, owner=user, digest=digest, valid_ms=DAY_MS)
        )
        job = declare(id=JobId("a"), argv=(b"/bin/true",))
        await client._session.write(SavePipeline(name=_PIPELINE, jobs=(job,)))
        await client._session.write(
            SetSchedule(name=user, pipeline=_PIPELINE, spec=_YEARLY, owner=user)
        )
        await client.users.delete(user, new_owner=_SUCCESSOR)
        self._removed.append(user)
        self._world.happened("user removed")

    def judge(self, state: State) -> Iterator[str]:
        trust = state.trust
        for user in self._names:
            is_there = user in trust.users
            if is_there and user in self._removed:
                yield f"I2 the removed {user} is back"
            if not is_there and any(one.owner == user for one in trust.access.values()):
                yield f"I3 a token has outlived {user}"
            schedule = state.schedules.get(user)
            if schedule is not None and schedule.owner != (user if is_there else _SUCCESSOR):
                yield f"I3 the schedule of {user} belongs to {schedule.owner}"
        if self._has_recovery_key and trust.recovery_key != self._recovery_key:
            yield "I2 the recovery key is lost"
