"""Runs the attempts of a task in this process: the real SDK talks to the real state machine."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import os
import threading
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from unittest import mock

import msgspec

from tests.fsm.driver import MachineDriver
from titan.api.commands import decode_client_command
from titan.api.queries import decode_query
from titan.api.runs import GetRun
from titan.exec.functions.codec import BoundCall, Functions, Target
from titan.exec.functions.orders import call_of
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.queries.views import read
from titan.master.dispatch.orders import run_message
from titan.sdk.runtime import default_client
from titan.sdk.task import lending, turns
from titan.sdk.transport.retry import Transport
from titan.wire import messages

_encode = msgspec.msgpack.encode


class Connection:
    """Answers the SDK from a state machine. `on_applied` hears of each command that takes effect."""

    is_encrypted = False

    def __init__(self, machine: MachineDriver, on_applied: Callable[..., None]) -> None:
        self.machine, self.on_applied = machine, on_applied
        self.lock = threading.RLock()
        self.is_waiting = False  # for a signal that has not been sent
        self.welcome = SimpleNamespace(cluster_version=machine.state.version)

    async def call(self, message, *, timeout_s: float):
        with self.lock:
            index = self.machine.state.index
            if isinstance(message, messages.Read):
                return messages.ReadDone(index=index, value=_encode(self.read(message)))
            command = decode_client_command(message.command)
            self.machine.now_ms += 1
            outcome = self.machine.apply(command, attempt=message.attempt)
            if isinstance(outcome, Rejected):
                return messages.WriteDone(index=index, rejected=outcome.code, why=outcome.why)
            self.on_applied(command, outcome.value)
            return messages.WriteDone(index=index, value=outcome.value)

    def read(self, message):
        return read(self.machine.state, decode_query(message.query))

    async def stream(self, request):
        """Answer once. While an attempt runs, nothing that it waits for happens later."""
        with self.lock:
            message, state = request(), self.machine.state
            if isinstance(message, messages.Follow):
                value = self.read(message)
                self.is_waiting = value is None
                update = messages.FollowUpdate(index=state.index, value=_encode(value))
            else:
                view = read(state, GetRun(run=message.run))
                update = messages.RunUpdate(index=state.index, run=_encode(view))
        yield messages.encode(update)
        await asyncio.Event().wait()

    async def is_idle_for(self, _span_s: float) -> bool:
        await asyncio.sleep(0.001)
        return self.is_waiting

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        async def connected(_transport: Transport, _left_s: float) -> Connection:
            return self

        with (
            mock.patch.multiple(Transport, _connected=connected, stream=self.stream),
            mock.patch.object(lending, "_is_idle_for", self.is_idle_for),
            mock.patch.object(atexit, "register", lambda function, *_: function),
        ):
            yield

    def run(self, attempt: int, function: Callable[[], object]) -> None:
        """Call the function as a worker's process does, and raise what ends the attempt."""
        state, self.is_waiting = self.machine.state, False
        order = run_message(state, state.attempts[attempt], epoch=1)
        variables = {
            "TITAN_RUN_ID": order.run,
            "TITAN_JOB_ID": order.spec.id,
            "TITAN_ATTEMPT": str(attempt),
            "TITAN_ATTEMPT_NUMBER": str(order.number),
            "TITAN_CALL_BUNDLE": order.bundle,
            "TITAN_CALL_FOLDER": os.getcwd(),  # noqa: PTH109
            "TITAN_LEND": "1",
        }
        call = call_of(order, {})
        bound = BoundCall(Target(function, "main"), call, (), {}, lambda _: None)
        with mock.patch.dict(os.environ, variables), self.installed():
            default_client.cache_clear()
            try:
                Functions("").conclude(bound.invoke, call)
            finally:
                default_client(os.getpid()).close()
                default_client.cache_clear()


@contextlib.contextmanager
def impatient() -> Iterator[None]:
    """Let a replay that is known to diverge give up at once."""
    with (
        mock.patch("titan.sdk.task.catching_up.CATCH_UP_WAIT_S", 0),
        mock.patch.object(turns, "REPLAYED_ORDER_WAIT_S", 0.01),
    ):
        yield
