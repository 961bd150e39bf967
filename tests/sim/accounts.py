"""I29: each keyed object has one history, in which every acknowledged call is applied exactly once.

Accounts with `state` must always answer. One without may raise `StateLost`, but never goes on with
something else. Callers submit short runs in which an earlier call may wait for an input. Another project
stands for new code, and processes expire after a second. `chaos/checkers/objects.py` judges the history.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from chaos.checkers.objects import FAILED, check_objects
from chaos.history import History, Op
from tests.sim.calls import combine, work
from titan.api.runs import CancelRun, SubmitRun
from titan.errors import StateLost, TitanError
from titan.fsm.state.model import State
from titan.ids import Digest, new_run_id
from titan.limits import OBJECT_INLINE_BYTES_MAX
from titan.sdk import CallFailed, task
from titan.sdk.async_client import AsyncClient
from titan.sdk.graph.node import Node
from titan.sdk.graph.pipeline import Pipeline

if TYPE_CHECKING:
    from tests.sim.world import World

FIRST_SEED = 47  # the tests of `breaks.py` rely on what the seeds before it do
_RUNS_MAX: Final = 16
_KEYS: Final = ("small", "small", "large", "pinned")
_WAIT_S: Final = 25.0


@task(keep_warm=1.0, retry_backoff=0.02, retry_backoff_cap=0.2)
class Account:
    def __init__(self, padding: int = 0) -> None:
        self.tokens: list[str] = []
        self.padding = bytes(padding)

    async def append(self, token: str, is_stored: bool, _input: object = None) -> list[str]:
        """A failure must undo a change to stored state, so that comes first."""
        if not is_stored:
            await work()
        self.tokens.append(token)
        if is_stored:
            await work()
        return list(self.tokens)

    async def statement(self) -> list[str]:
        return list(self.tokens)


def _account(key: str) -> Any:
    if key == "pinned":
        return Account.options(key=key, keep_warm=60.0).bind()
    stored = Account.options(key=key, state=["tokens", "padding"])
    return stored.bind(OBJECT_INLINE_BYTES_MAX if key == "large" else 0)


class Accounts:
    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"accounts {world.seed}")
        self.is_on = world.seed >= FIRST_SEED and world.seed % 3 != 1
        self._runs = 0 if self.is_on else _RUNS_MAX
        self._history = History()
        self._is_read = not self.is_on

    def tend(self, name: str) -> None:
        """Now and then, a program makes a few calls."""
        if self._runs < _RUNS_MAX and self._rng.random() < 0.2:
            self._runs += 1
            self._world.workload.spawn(name, self._program(name))

    async def _program(self, name: str) -> None:
        rng, key = self._rng, self._rng.choice(_KEYS)
        graph, calls, last = Pipeline("accounts"), {}, ""
        for _ in range(rng.choice((1, 2, 3))):
            slow = (
                graph.add(combine.options(retries=2), (0, {}), {}) if rng.random() < 0.3 else None
            )
            op = self._begin(name, "append", key, f"t{len(self._history.ops)}", last)
            # Without `state`, a call that has changed its object and is then cancelled is not undone.
            append = _account(key).append.options(retries=rng.choice((0, 3)))
            calls[op.number] = graph.add(append, (op.args[0], key != "pinned", slow), {})
            last = op.args[0]
        async with self._world.client() as client:
            await self._run(client, graph, calls, cancels=key != "pinned" and rng.random() < 0.15)

    def _begin(self, name: str, verb: str, key: str, *args: str) -> Op:
        op = Op(len(self._history.ops), name, verb, key, list(args), self._world.loop.now)
        self._history.ops.append(op)
        return op

    async def _run(
        self, client: AsyncClient, graph: Pipeline, calls: dict[int, Node[Any]], *, cancels: bool
    ) -> None:
        run, world = new_run_id(), self._world
        bundle = self._rng.choice([Digest("")] * 2 + world.workload.bundles[:1])
        try:
            await client._session.write(
                SubmitRun(run=run, name="accounts", jobs=graph.specs(), bundle=bundle)
            )
            if cancels:
                await asyncio.sleep(self._rng.random() * 0.3)
                await client._session.write(CancelRun(run=run))
            for number, node in calls.items():
                op = self._history.ops[number]
                try:
                    op.value = await client.jobs.result(run, node, _WAIT_S)
                    world.happened("object answered")
                except CallFailed as failed:
                    op.value = FAILED
                    self._note(op, failed.exception)
                op.known, op.ended_s = True, world.loop.now
        except TimeoutError:
            world.note(f"the calls of {run} take long")
        except TitanError as error:
            world.expect(error, "already_over")

    def _note(self, op: Op, error: BaseException | None) -> None:
        if isinstance(error, StateLost):
            self._world.happened("object lost")
            if op.key != "pinned":
                self._world.violate(f"I29 {op.key} has a state, and raises {error!r}")

    async def finish(self, client: AsyncClient) -> None:
        """After the heal: every account is read once more, so that losses show in the history."""
        graph = Pipeline("accounts")
        calls = {
            self._begin("admin", "statement", key).number: graph.add(
                _account(key).statement.options(retries=8), (), {}
            )
            for key in dict.fromkeys(_KEYS)
        }
        await self._run(client, graph, calls, cancels=False)
        self._is_read = True

    def waiting(self) -> str:
        """The last reading waits behind the admin's other work, so it may not have begun."""
        return "" if self._is_read else "the accounts have not been read"

    def judge(self, state: State) -> Iterator[str]:
        """What is wrong at the end."""
        yield from (f"I29 {violation}" for violation in check_objects(self._history))
        if state.object_turns or state.object_lines:
            yield f"I29 ended calls are still in line: {state.object_turns}"
