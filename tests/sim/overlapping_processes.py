"""A simulated process with `calls_per_process`. It follows `titan/exec/functions/overlap.py`.

Some of its calls behave like threads, which cannot be cancelled, and some never answer the order to stop.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections import deque
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tests.sim.function_processes import Crash, SimFunctionProcess
from titan.common.singletons import OVERLAPPING, OverlappingCall
from titan.exec.functions import protocol
from titan.exec.functions.protocol import CallEnd, CallOrder, News, Report

if TYPE_CHECKING:
    from tests.sim.children import Execution


class SimOverlappingProcess(SimFunctionProcess):
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._calls_max = int(self.life.environ[protocol.OVERLAP_VARIABLE])
        self._running: dict[int, tuple[Execution, OverlappingCall]] = {}
        self._stopped: set[int] = set()
        self._ends: deque[bytes] = deque(maxlen=self._calls_max)
        self._is_detached = False

    def end(self, code: int | None) -> None:
        self.execution = None
        super().end(code)
        for execution, _ in self._running.values() if code is not None else ():
            execution.ended_s, execution.exit_code = self.world.loop.now, code or 1

    async def _serve(self) -> None:
        self._report(News.LOADED, 0)
        with contextlib.suppress(ConnectionError):
            while bodies := await self._receive_frames():
                for message in map(protocol.overlap_decoder.decode, filter(None, bodies)):
                    self._start(message) if isinstance(message, CallOrder) else self._stop(message)
        self._detach()
        while self._running:
            for attempt in list(self._running):
                if Path(protocol.stop_file(f"{self.base}.{attempt}")).exists():
                    self._stop(attempt)
            await asyncio.sleep(protocol.DETACHED_POLL_S)

    def _start(self, order: CallOrder) -> None:
        variables = self.life.environ | self._variables(order)
        env = {os.fsencode(name): os.fsencode(value) for name, value in variables.items()}
        self.execution = execution = self.world.executions.began(
            env, life=self._worker, now_s=self.world.loop.now, call="shared"
        )
        for other, _ in self._running.values():
            other.has_overlapped = execution.has_overlapped = True
            self.world.happened("calls overlapped")
        self._running[order.attempt] = execution, OverlappingCall(variables)
        if len(self._running) > self._calls_max:
            self.world.violate(f"I22 {self.life} makes the calls {list(self._running)} at once")
        self.world.loop.spawn(self.life, self._make(order), name=f"call {order.attempt}")

    async def _make(self, order: CallOrder) -> None:
        execution, call = self._running[order.attempt]
        OVERLAPPING.set(call)
        call.task = asyncio.current_task()
        try:
            path = protocol.value_file(f"{self.base}.{order.attempt}")
            end = await self._perform(order, path, execution)
        except asyncio.CancelledError:
            self.world.happened("overlapping call stopped")
            end = CallEnd(order.attempt, 1, b"", "", 0, 0, is_last=False)
        except Crash as crash:
            self._exit(crash.args[0])
            return
        execution.ended_s, execution.exit_code = self.world.loop.now, end.exit_code
        del self._running[order.attempt]
        self.execution = next((running for running, _ in self._running.values()), None)
        self._report(News.ENDED, order.attempt, protocol.encode(end))

    def _stop(self, attempt: int) -> None:
        if attempt not in self._running or attempt in self._stopped:
            return
        self._stopped.add(attempt)
        task, draw = self._running[attempt][1].task, self._rng.random()
        if draw < 0.6 and task is not None:
            task.cancel()
            self._report(News.CANCELLING, attempt)
        elif draw < 0.9:
            self._report(News.UNSTOPPABLE, attempt)

    def _print(self, text: str) -> None:
        attempt = int(OVERLAPPING.get().variables["TITAN_ATTEMPT"])
        self._report(News.PRINTED, attempt, text.encode())

    def _report(self, news: News, attempt: int, data: bytes = b"") -> None:
        message = protocol.frame(Report(news, attempt, data))
        if not self._is_detached:
            try:
                self._door.sendall(message, socket.MSG_NOSIGNAL | socket.MSG_DONTWAIT)
            except ConnectionError:
                self._detach()
        if self._is_detached:
            self._write_journal(message)
        elif news is News.ENDED:
            self._ends.append(message)

    def _detach(self) -> None:
        if not self._is_detached:
            self._is_detached = True
            self._write_journal(b"".join(self._ends))

    def _write_journal(self, data: bytes) -> None:
        try:
            with Path(protocol.end_file(self.base)).open("ab") as file:
                file.write(data)
        except OSError:  # Its folder was emptied.
            self._exit(1)
