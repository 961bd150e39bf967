"""Secrets under faults: every job that asks for one is given a value that somebody has set, and no entry of
the log holds any.

Draws from a source of its own, so that it changes nothing of what else a seed does.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from tests.sim.rollouts import is_service
from titan.errors import TitanError
from titan.sdk.async_client import AsyncClient

if TYPE_CHECKING:
    from tests.sim.world import World

NAME: Final = "PW"
_MARK: Final = "told to nobody"  # in each value


class Secrecy:
    """One secret that changes, whose key changes, and that is never removed."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"secrets {world.seed}")
        self._values: list[str] = []  # also those of which nobody knows whether they were taken
        self._is_set = False

    def is_next(self) -> bool:
        """Whether a client does something about it now."""
        return self._rng.random() < 0.03

    async def tend(self, name: str, client: AsyncClient) -> None:
        """Set it, or encrypt it anew."""
        is_rotation = self._is_set and self._rng.random() < 0.5
        try:
            if is_rotation:
                await client.secrets.rotate()
            else:
                self._values.append(f"{_MARK} {len(self._values)}")
                await client.secrets.set(NAME, self._values[-1])
        except TitanError as error:
            self._world.expect(error)
            self._world.note(f"{name} does not know about the secret: {error}")
            return
        self._is_set = True
        self._world.happened("secrets rotated" if is_rotation else "secret set")

    def for_job(self) -> dict[str, str]:
        """What a new job declares."""
        is_used = self._is_set and self._rng.random() < 0.2
        return {NAME: f"${{{{ secrets.{NAME} }}}}"} if is_used else {}

    def judge(self) -> Iterator[str]:
        """What is wrong at the end."""
        for execution in self._world.executions.all:
            if execution.call and execution.run not in self._world.workload.submissions:
                continue  # of an open run
            if is_service(execution) or execution.run in (
                *self._world.workload.tenants.runs,
                *self._world.workload.transient.runs,
                *self._world.workload.fan_outs.runs,
                *self._world.workload.volumes.runs,
                *self._world.workload.archive.runs,
                *self._world.workload.dependencies.runs,
            ):
                continue
            submission = self._world.workload.submissions[execution.run]  # type: ignore[index]
            jobs = {**submission.jobs, **submission.offered}
            wants = execution.job in jobs and bool(jobs[execution.job].secrets)
            if wants != bool(execution.secret) or execution.secret not in ("", *self._values):
                yield f"{execution.run}/{execution.job} was given the secret {execution.secret!r}"
            if execution.secret:
                self._world.happened("job with a secret")
        for index, payload in self._world.ledger.entries.items():
            if _MARK.encode() in payload:
                yield f"entry {index} holds a secret"
