"""Warm function processes: which may make which call, their starts, their ends.

Owns a *crew* for each bundle, Python and `env`: processes that imported the same code. A process makes one
call at a time and waits for the next, so no more are busy than there are slots and waiting tasks. They are
the warden's children like all jobs. A call that is killed takes its process with it and nobody else's.
Tells the core through `feed` what it is told of other attempts, and decides nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Collection, Iterable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from titan.errors import TitanError
from titan.exec.core_events import Event, ProcessEnded, ProcessStarted, SlotPassed, StartFailed
from titan.exec.files.attempts import NOT_STORED, AttemptFiles, Ending, is_small
from titan.exec.files.call_values import large_values
from titan.exec.functions.idle import IdleProcesses, ProcessSet
from titan.exec.functions.launcher import FunctionLauncher
from titan.exec.functions.measuring import SHORT_US
from titan.exec.functions.orders import call_of, is_shared
from titan.exec.functions.process import FunctionProcess
from titan.exec.functions.protocol import CallEnd, CallOrder, value_file
from titan.exec.handover.records import ProcessRecord, Record, ResultRecord
from titan.exec.handover.wardens import Wardens
from titan.exec.host.fitness import OUTPUT_CUT, is_disk_full
from titan.exec.host.gpu_cards import GpuCards
from titan.exec.host.resources import in_mb
from titan.exec.launch import secret_env
from titan.exec.launch.command_line import CannotStart
from titan.exec.leader.presence import LeaderPresence
from titan.exec.logs.shipping import Finished
from titan.exec.logs.store import LogStore
from titan.ids import AttemptId
from titan.wire.messages import RunAttempt

log = logging.getLogger(__name__)

_SWEEP_S: Final = 5.0
_KILLED: Final = "it was killed before its result was stored"
_STOPPED: Final = "its call was cancelled or timed out"
_NO_RESULT: Final = 1  # of a process that left with 0 in the middle of a call


class FunctionPool:
    """See the module."""

    def __init__(
        self,
        *,
        feed: Callable[[Event], None],
        warden: Wardens,
        leader: LeaderPresence,
        logs: LogStore,
        starter: FunctionLauncher,
        ship: Callable[[Finished], None],
        files: AttemptFiles,
        cause_of: Callable[[BaseException], str],
        cards: GpuCards,
        wall_clock_ns: Callable[[], int],
    ) -> None:
        self._feed = feed
        self._warden = warden
        self._leader = leader
        self._logs = logs
        self._starter = starter
        self._ship = ship  # stores what is too long to travel with the result
        self._files = files
        self._cards = cards
        self._cause_of = cause_of  # why nothing could be started
        self._wall_clock_ns = wall_clock_ns
        self._sets = IdleProcesses()
        self._processes: dict[AttemptId, FunctionProcess] = {}  # by the warden's key
        self._crew_of: dict[AttemptId, ProcessSet] = {}
        self._busy: dict[AttemptId, FunctionProcess] = {}  # by attempt
        self._starting: dict[AttemptId, asyncio.Task[None]] = {}  # by attempt
        self._storing: dict[AttemptId, asyncio.Task[Ending]] = {}  # large results, by attempt
        self.results: dict[AttemptId, ResultRecord] = {}  # the same, for a hand-over
        self._orders: dict[AttemptId, RunAttempt] = {}
        self._sweeping: asyncio.TimerHandle | None = None
        self._is_closing = False
        self.warm_starts = 0
        self.started: list[AttemptId] = []  # since the last heartbeat took them

    @property
    def running(self) -> tuple[AttemptId, ...]:
        """Attempts that are being called."""
        return tuple(self._busy)

    def warm_counts(self) -> tuple[int, int]:
        """How many processes of calls with `setup` or `keep_warm` there are, and how many are idle."""
        warm = [self._processes[key] for key, own in self._crew_of.items() if own.is_warm]
        alive = [process for process in warm if not process.is_closed]
        return len(alive), sum(not process.attempt for process in alive)

    def __contains__(self, attempt: AttemptId) -> bool:
        return attempt in self._orders

    # --- orders -------------------------------------------------------------------------------

    def start(self, order: RunAttempt) -> None:
        """Make the call, at once when a process waits for one."""
        attempt = order.attempt
        self._orders[attempt] = order
        if not large_values(order):
            try:
                call = call_of(order, {})
            except CannotStart as error:
                self._could_not_start(attempt, str(error), "start_failed")
                return
            process = self._idle(self._crew(order))
            if process is not None:
                self._call(process, order, call)
                return
        task = asyncio.create_task(self._start(order), name=f"function process {attempt}")
        self._starting[attempt] = task
        task.add_done_callback(lambda done: self._started(attempt, done))

    def _idle(self, process_set: ProcessSet) -> FunctionProcess | None:
        """A process that waits for a call; it waits no more."""
        while process_set.idle:
            process = process_set.idle.pop()  # the one used last is the warmest
            if process.cluster != self._starter.cluster:
                self._sets.retire(
                    process_set, process, "the cluster's masters or certificates changed"
                )
            if not process.is_closed:
                return process
        return None

    def terminate(self, attempt: AttemptId, *, is_told: bool = False) -> None:
        """Stop preparing its process, or end it, unless somebody else has told it to end."""
        if (task := self._starting.get(attempt)) is not None:
            task.cancel()
        elif (process := self._busy.get(attempt)) is not None:
            process.is_doomed = True  # should the call end first, nobody else's is to be hit
            if not is_told:
                self._warden.terminate(process.key)

    def kill(self, attempt: AttemptId) -> None:
        """End its process, or stop storing what it has put out."""
        if (storing := self._storing.get(attempt)) is not None:
            storing.cancel()
        elif (process := self._busy.get(attempt)) is not None:
            process.is_doomed = True
            self._warden.kill(process.key)

    async def close(self) -> None:
        """Stop starting. The warden ends what runs."""
        self._is_closing = True
        if self._sweeping is not None:
            self._sweeping.cancel()
        tasks: list[asyncio.Task[Any]] = [*self._starting.values(), *self._storing.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def hang_up(self) -> None:
        """Disconnect from all processes: they are gone, or were handed over."""
        for process in self._processes.values():
            process.close()

    # --- across a restart ---------------------------------------------------------------------

    def stop_preparing(self) -> None:
        """Cancel the calls that have no process yet."""
        for task in self._starting.values():
            task.cancel()

    def call(self, attempt: AttemptId) -> tuple[RunAttempt, FunctionProcess] | None:
        """The order and process of a running call."""
        process = self._busy.get(attempt)
        return None if process is None else (self._orders[attempt], process)

    def record(self, attempt: AttemptId) -> ProcessRecord | None:
        """The process of a running call, for the next worker process."""
        process = self._busy.get(attempt)
        return None if process is None else self._starter.record(process)

    def adopt(self, record: Record) -> None:
        """Take over a running call, or the upload of its result."""
        order = self._orders[record.order.attempt] = record.order
        if record.result is not None:
            self._store(record.result.end, self._starter.folder / record.result.file)
        elif record.process is not None:
            process = self._starter.adopt(order, record.process, on_end=self._on_end)
            process.is_doomed = bool(record.status.kill_cause)
            self._processes[process.key] = self._busy[order.attempt] = process
            self._logs.resume(order.run, order.spec.id, order.attempt, at=process.output)

    # --- starting a process -------------------------------------------------------------------

    def cards_for(self, order: RunAttempt) -> Collection[str]:
        """The GPUs on which an idle process could make the order's call."""
        return self._sets.cards_for(order) if is_shared(order.spec) else ()

    def make_way(self, order: RunAttempt, *, others: Iterable[RunAttempt], memory_mb: int) -> None:
        """End the idle processes that do not fit beside the order, the calls and the `others`."""
        attempts = (order, *others, *self._orders.values())
        cards = self._cards.of(order.attempt)
        self._sets.make_room(
            free_mb=memory_mb - sum(one.spec.resources.get("memory_mb", 0) for one in attempts),
            free_shares=self._cards.free_beside(order.attempt),
            spared=self._sets.next_for(order, cards) if is_shared(order.spec) else None,
        )

    def _crew(self, order: RunAttempt) -> ProcessSet:
        return self._sets.set_for(order, self._cards.shares(order.attempt))

    async def _start(self, order: RunAttempt) -> None:
        """Make the call in a new process, or in one that waits once its large values are here."""
        if large_values(order):
            call = call_of(order, await self._files.values.bring(order))
            process = self._idle(self._crew(order))
            if process is not None:
                self._call(process, order, call)
                return
        else:
            call = call_of(order, {})
        reason = self._sets.take_reason(order)
        note = reason and f"starting a new process; the previous one exited because {reason}"
        process = await self._starter.start(
            order, on_end=self._on_end, on_hang_up=self._sweep_later, note=note
        )
        process_set = self._crew(order)
        self._processes[process.key] = process
        self._crew_of[process.key] = process_set
        self.warm_starts += process_set.is_warm
        self._call(process, order, call)
        self._sets.trim()

    def _started(self, attempt: AttemptId, done: asyncio.Task[None]) -> None:
        del self._starting[attempt]
        if done.cancelled():
            self._could_not_start(attempt, "it was killed before it started", "start_failed")
        elif (error := done.exception()) is not None:
            if not isinstance(error, (TitanError, OSError, ValueError)):
                log.error("starting a function process failed", exc_info=error)
            cause = self._cause_of(error)
            self._could_not_start(attempt, " ".join(str(error).split()), cause)

    def _could_not_start(self, attempt: AttemptId, detail: str, cause: str) -> None:
        self._end_log(attempt, log_bytes=0, is_wanted=True)  # a build may have begun one
        unused = self._crew(self._orders[attempt])
        if unused not in self._crew_of.values():
            self._sets.drop(unused)
        self._forget(attempt)
        self._feed(StartFailed(attempt=attempt, detail=detail, cause=cause))

    # --- calls --------------------------------------------------------------------------------

    def _call(self, process: FunctionProcess, order: RunAttempt, call: CallOrder) -> None:
        attempt = order.attempt
        self._busy[attempt] = process
        self._logs.begin(order.run, order.spec.id, attempt, at=process.output)
        assert order.spec.call is not None
        process.keep_warm_s = order.spec.call.keep_warm_ms / 1000
        lend = partial(self._files.values.lend_spare, order) if call.has_last_inputs else None
        process.call(call, lend=lend)
        if process.is_up:
            self._is_running(attempt)

    def _is_running(self, attempt: AttemptId) -> None:
        self.started.append(attempt)
        self._feed(ProcessStarted(attempt=attempt))

    def _on_end(self, process: FunctionProcess, end: CallEnd) -> None:
        """A call has returned or raised; its process takes the next, unless it has grown old."""
        attempt = AttemptId(end.attempt)
        self._warden.forget(attempt)
        if not process.is_up:
            self.on_started(process.key)  # it was quicker than the warden's word
        process.cpu_us += end.cpu_us
        if self._orders[attempt].secrets:
            end = _without_secrets(end, self._orders[attempt], Path(value_file(process.logs)))
        if (verdict := self._starter.verdict(process, exit_code=end.exit_code)).cause:
            end = msgspec.structs.replace(end, cause=verdict.cause, detail=verdict.detail)
        value, detail = self._value_of(process) if end.is_large else (None, end.detail)
        process.attempt = AttemptId(0)
        text, times = self._end_log(
            attempt, log_bytes=end.log_bytes, is_wanted=not process.is_doomed
        )
        if end.log_bytes:
            process.next_output()
        self._release(process, end, is_out_of_memory=bool(verdict.cause))
        if not detail and is_disk_full(self._starter.folder):
            detail = OUTPUT_CUT
        ended = ProcessEnded(
            attempt=attempt,
            exit_code=end.exit_code,
            duration_us=end.duration_us,
            # A short call has taken what it lasted, which masters assume: it need not be in their log.
            cpu_us=end.cpu_us if end.duration_us >= SHORT_US else 0,
            memory_mb=in_mb(end.memory_kb),
            log_bytes=end.log_bytes,
            log=text,
            log_times=times,
            output=end.output,
            detail=detail,
            cause=NOT_STORED if end.is_large and value is None else end.cause,
        )
        if value is not None:
            self._store(ended, value, digest=end.digest)
            if is_small(value) and not self._orders[attempt].spec.resources:
                self._feed(SlotPassed(attempt=attempt))  # the next results can share its upload
            return
        self._forget(attempt)
        self._feed(ended)

    def _release(self, process: FunctionProcess, end: CallEnd, *, is_out_of_memory: bool) -> None:
        """Let the process wait for the next call, or exit."""
        if process.is_adopted:
            return
        if process.is_doomed:
            reason = _STOPPED
        elif is_out_of_memory:
            reason = "it ran out of memory"
        elif process.workspace.is_retired:
            reason = "`titan exec` ran in its folder"
        elif end.duration_us >= SHORT_US and self._starter.has_installs(process):
            reason = "a call installed or removed a package"  # no installer is faster than that
        else:
            reason = end.last_because
        if reason:
            self._sets.retire(self._crew_of[process.key], process, reason)
        else:
            process.idle_since_s = time.monotonic()
            self._crew_of[process.key].idle.append(process)
            self._sweep_later()

    # --- large results ------------------------------------------------------------------------

    def _value_of(self, process: FunctionProcess) -> tuple[Path | None, str]:
        """The file that holds what the call has put out, or why there is none."""
        if process.is_doomed:
            return None, _KILLED
        try:
            return process.take_value(), ""
        except OSError as error:
            return None, f"cannot read its result: {error.strerror}"

    def _store(self, end: ProcessEnded, value: Path, *, digest: str = "") -> None:
        """The attempt has not ended before its result is stored: then nothing of it is lost."""
        self._busy.pop(end.attempt, None)
        self.results[end.attempt] = ResultRecord(end=end, file=value.name)
        upload = partial(self._files.finish_call, self._orders[end.attempt], value, digest=digest)
        task = asyncio.create_task(
            self._leader.store(upload), name=f"store result of {end.attempt}"
        )
        self._storing[end.attempt] = task
        task.add_done_callback(lambda done: self._stored(end, value, done))

    def _stored(self, end: ProcessEnded, value: Path, done: asyncio.Task[Ending]) -> None:
        del self._storing[end.attempt], self.results[end.attempt]
        if self._warden.is_detached:
            return
        self._forget(end.attempt)
        value.unlink(missing_ok=True)
        ending = Ending(cause=NOT_STORED, detail=_KILLED) if done.cancelled() else done.result()
        self._feed(replace(end, **ending._asdict()))

    def _end_log(
        self, attempt: AttemptId, *, log_bytes: int, is_wanted: bool
    ) -> tuple[bytes, bytes]:
        """What the call has printed and when, if that is little; else it is stored."""
        text = self._logs.read_small(attempt) if log_bytes and is_wanted else b""
        now_ms = self._wall_clock_ns() // 1_000_000
        times = text and self._logs.small_times(attempt, text, now_ms=now_ms)
        path = self._logs.end(attempt, now_ms=now_ms, size_bytes=log_bytes)
        order = self._orders[attempt]
        if path is not None and log_bytes and not text:
            self._ship(Finished(order.run, order.spec.id, attempt, path, log_bytes))
        return text, times

    def _forget(self, attempt: AttemptId) -> None:
        self._warden.forget(attempt)
        del self._orders[attempt]
        self._busy.pop(attempt, None)
        self._files.values.let_go(attempt)
        self._cards.give_back(attempt)

    # --- the warden's reports -----------------------------------------------------------------

    def on_started(self, key: AttemptId) -> None:
        """A process runs, and with it its first call."""
        process = self._processes[key]
        if not process.is_up:
            process.is_up = True
            if process.attempt:
                self._is_running(process.attempt)

    def on_start_failed(self, key: AttemptId, reason: str) -> None:
        """A process could not be made."""
        process = self._processes[key]
        attempt = process.attempt
        self._gone(process)
        if attempt:
            self._could_not_start(
                attempt, f"its process could not be started: {reason}", "not_prepared"
            )

    def on_exited(
        self, key: AttemptId, *, exit_code: int, duration_us: int, cpu_us: int, memory_kb: int
    ) -> None:
        """A process has ended. If in the middle of a call, that attempt has ended and no other."""
        process = self._processes[key]
        process.receive_last()
        attempt, output = process.attempt, process.output
        verdict = self._starter.verdict(process, exit_code=exit_code)
        is_expected = process.is_retired or process.is_adopted or self._is_closing
        if not is_expected:
            died = (
                "it ran out of memory" if verdict.cause else f"it died with exit code {exit_code}"
            )
            self._sets.note_exit(self._crew_of[key], _STOPPED if process.is_doomed else died)
        if attempt:
            log_bytes = output.stat().st_size if output.exists() else 0
            text, times = self._end_log(
                attempt, log_bytes=log_bytes, is_wanted=not process.is_doomed
            )
            self._forget(attempt)
        self._gone(process)
        if attempt:
            self._feed(
                ProcessEnded(
                    attempt=attempt,
                    exit_code=exit_code or _NO_RESULT,
                    duration_us=duration_us,
                    cpu_us=max(0, cpu_us - process.cpu_us),
                    memory_mb=in_mb(memory_kb),
                    log_bytes=log_bytes,
                    log=text,
                    log_times=times,
                    detail=verdict.detail or "the process ended in the middle of the call",
                    cause=verdict.cause,
                )
            )

    def _gone(self, process: FunctionProcess) -> None:
        process.close()
        del self._processes[process.key]
        process_set = self._crew_of.pop(process.key, None)
        if process_set is not None:
            with contextlib.suppress(ValueError):
                process_set.idle.remove(process)
            if process_set not in self._crew_of.values():
                self._sets.drop(process_set)
        self._starter.clear(process)

    # --- idle processes -----------------------------------------------------------------------

    def _sweep_later(self) -> None:
        if self._sweeping is None and not self._is_closing:
            loop = asyncio.get_running_loop()
            self._sweeping = loop.call_later(_SWEEP_S, self._sweep)

    def _sweep(self) -> None:
        """Let go of what has been idle too long; kill what was let go and has not gone."""
        self._sweeping = None
        own = [process for process in self._processes.values() if not process.is_adopted]
        for process in own:
            if process.is_closed:
                self._warden.kill(process.key)  # also in a call: it can tell nobody how that ends
        self._sets.expire()
        if any(process.is_closed or not process.attempt for process in own):
            self._sweep_later()


def _without_secrets(end: CallEnd, order: RunAttempt, value: Path) -> CallEnd:
    """The log was masked on its way, but the reason and the result come straight from the process."""
    end = msgspec.structs.replace(
        end,
        detail=secret_env.masked(order, end.detail),
        last_because=secret_env.masked(order, end.last_because),
    )
    if not secret_env.is_in_output(order, end.output, value):
        return end
    value.unlink(missing_ok=True)
    end = msgspec.structs.replace(end, output=b"", is_large=False)
    if end.exit_code:  # that was its exception
        return end
    return msgspec.structs.replace(end, cause=secret_env.TOLD, detail=secret_env.TOLD_DETAIL)
