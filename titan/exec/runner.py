"""Carries out starts and kills: bundle, folder, environment, command, then the warden.

Owns the attempts between `Start` and the end of their process, with their workspaces. Tells the core
what became of them through `feed`; decides nothing itself.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno as errors
import logging
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from titan.errors import TitanError
from titan.exec.attempt_errors import contained, reason_of
from titan.exec.completion import Completion
from titan.exec.core_events import (
    DISCONNECTED,
    UNFIT_WORKER,
    Event,
    ProcessEnded,
    ProcessStarted,
    SlotPassed,
    StartFailed,
    Terminated,
)
from titan.exec.files.attempts import AttemptFiles
from titan.exec.functions.launcher import KEYS_BELOW, FunctionLauncher
from titan.exec.functions.orders import call_of, is_shared
from titan.exec.functions.pool import FunctionPool
from titan.exec.functions.protocol import encode
from titan.exec.handover.inheritance import Inheritance
from titan.exec.handover.records import ProcessRecord, Record, ResultRecord
from titan.exec.handover.wardens import Wardens
from titan.exec.host.fitness import is_own_trouble
from titan.exec.host.gpu_cards import GpuCards
from titan.exec.host.job_user import JobUser
from titan.exec.host.resources import in_mb
from titan.exec.isolation.launcher import Isolation
from titan.exec.launch import env_vars, secret_env
from titan.exec.launch.command_line import CALL_FILE_NAME, CannotStart, NoProgram
from titan.exec.leader.presence import LeaderPresence
from titan.exec.log_fields import about
from titan.exec.logs.shipping import Finished, LogShipper
from titan.exec.logs.store import LogStore
from titan.exec.proxy.addresses import StableAddresses
from titan.exec.services import ports
from titan.exec.services.monitor import ServiceMonitor
from titan.exec.services.usage import UsageSampler
from titan.exec.sessions.commands import RunningJob
from titan.exec.sessions.manager import Sessions
from titan.exec.transient.fetching import InputLost
from titan.exec.volumes import mounts
from titan.exec.volumes.store import VolumeStore
from titan.exec.warden.client import WardenClient
from titan.exec.warden.custody import Exit
from titan.exec.warden.helpers import HelperPrograms
from titan.exec.workspaces.pool import WorkspacePool
from titan.exec.workspaces.working_copy import Tenant
from titan.exec.workspaces.workspace import Workspace
from titan.ids import AttemptId, Digest
from titan.limits import LOG_INLINE_BYTES_MAX
from titan.spec import gpu_shares, namespaces
from titan.wire.attempt_details import NO_PROGRAM, Finding
from titan.wire.in_threads import undisturbed
from titan.wire.log_streams import MARKS
from titan.wire.messages import AskEnvironments, EnvironmentsSeen, RunAttempt, ServiceHealth
from titan.wire.messages.worker import WorkerCounts

log = logging.getLogger(__name__)

_IN_BACKGROUND: Final = (
    "it daemonized, and background processes are killed when it exits; run it in the foreground"
)
_CARDS: Final = frozenset((gpu_shares.GPUS, gpu_shares.MILLI, gpu_shares.MEMORY))
_OF_THE_MACHINE: Final = (errors.EAGAIN, errors.EMFILE, errors.ENFILE, errors.ENOMEM, errors.ENOSPC)


@dataclass(frozen=True, kw_only=True, slots=True)
class RunnerContext:
    """What every attempt of a worker is started with."""

    python: str
    base_env: env_vars.Base
    masters: Callable[[], tuple[str, ...]]
    advertise: str  # where services are reached
    cards: GpuCards
    leader: LeaderPresence
    volumes: VolumeStore
    addresses: StableAddresses
    memory_mb: int  # that the worker offers
    roots: Callable[[], str] = str  # whom jobs trust in a safe cluster, as PEM
    user: JobUser | None = None  # whom jobs run as, if not the worker's own
    wall_clock_ns: Callable[[], int] = time.time_ns


class Runner:
    """See the module; implements the warden's `Reports` but for its death, which is the worker's."""

    def __init__(
        self,
        *,
        feed: Callable[[Event], None],
        workspaces: WorkspacePool,
        logs: LogStore,
        files: AttemptFiles,
        shipper: LogShipper,
        context: RunnerContext,
        isolation: Isolation,
        inheritance: Inheritance,
        on_warden_lost: Callable[[], None],
        on_passing_stopped: Callable[[], None],
        on_health: Callable[[ServiceHealth], None],
        on_unfit: Callable[[], None],
        on_broken: Callable[[BaseException], None],
    ) -> None:
        self._feed_core = feed
        self._workspaces = workspaces
        self._logs = logs
        self._transfers = files
        self._shipper = shipper
        self._around = context
        self._on_warden_lost = on_warden_lost
        self._on_passing_stopped = on_passing_stopped
        self._on_unfit = on_unfit
        self._held: dict[AttemptId, tuple[RunAttempt, Workspace]] = {}
        self._files: dict[AttemptId, Path] = {}  # where their output goes
        self._running: dict[AttemptId, int] = {}  # the process id of each
        self._exits: dict[AttemptId, Exit] = {}  # of those whose files are being stored
        self._signalled: set[AttemptId] = set()
        self._in_background: set[AttemptId] = set()  # services that left processes behind
        self._preparing: dict[AttemptId, asyncio.Task[object]] = {}
        self._unprepared = AttemptId(0)  # the last that could not be prepared for standby
        self.started: list[AttemptId] = []  # since the last heartbeat took them
        self._warden = WardenClient(self)
        self.wardens = Wardens(self._warden, reports=self, found=inheritance)
        self._tools = HelperPrograms(
            self._warden, folder=isolation.private / "tools", user=context.user
        )
        self._isolation = isolation.open(self._tools, python=context.python)
        self.sessions = Sessions(self, tools=self._tools, isolation=self._isolation)
        self._ends = Completion(
            isolation=self._isolation,
            files=files,
            leader=context.leader,
            is_signalled=self._signalled.__contains__,
            over=self._ended,
        )
        self._care = ServiceMonitor(
            tools=self._tools,
            isolation=self._isolation,
            host=context.advertise,
            env_of=self._env,
            feed=feed,
            on_health=on_health,
            on_broken=on_broken,
        )
        self._usage = UsageSampler()
        self._calls = isolation.private / "calls"
        self._function_pool = FunctionPool(
            feed=self._feed,
            warden=self.wardens,
            leader=context.leader,
            logs=logs,
            starter=self._make_starter(self._calls, kept=inheritance.records),
            ship=shipper.add,
            files=files,
            cause_of=self._cause,
            cards=context.cards,
            wall_clock_ns=context.wall_clock_ns,
        )

    def _feed(self, event: Event) -> None:
        if isinstance(event, (ProcessEnded, StartFailed)):
            self.sessions.job_ended(event.attempt)
        self._feed_core(event)

    def _make_starter(self, folder: Path, *, kept: list[Record]) -> FunctionLauncher:
        """What starts processes that serve calls one after the other."""
        return FunctionLauncher(
            warden=self._warden,
            workspaces=self._workspaces,
            logs=self._logs,
            isolation=self._isolation,
            around=self._around,
            fill=lambda order, workspace: self._workspaces.fill(workspace, *self._project(order)),
            folder=folder,
            remove=self._workspaces.give_back,
            kept=kept,
        )

    @property
    def running(self) -> tuple[AttemptId, ...]:
        """Attempts whose process runs."""
        return (*self._running, *self._function_pool.running)

    def running_job(self, attempt: AttemptId) -> RunningJob | None:
        """What `titan exec` needs of an attempt; None unless its process runs."""
        if attempt in self._running:
            order, workspace = self._held[attempt]
            return RunningJob(order, workspace, self._env(order, workspace), self._running[attempt])
        if (call := self._function_pool.call(attempt)) is None:
            return None
        order, process = call
        env = self._env(order, process.workspace)
        return RunningJob(replace(order, attempt=process.key), process.workspace, env, 0)

    def output_folders(self) -> list[Path]:
        """The folders that contain the `TITAN_OUTPUT` files of attempts."""
        return [self._calls, *(workspace.root for _, workspace in self._held.values())]

    def take_started(self) -> tuple[AttemptId, ...]:
        """Attempts whose process, or call, started since this was asked before."""
        started = (*self.started, *self._function_pool.started)
        self.started, self._function_pool.started = [], []
        return started

    # --- orders -------------------------------------------------------------------------------

    def start(self, order: RunAttempt) -> None:
        """Prepare and spawn; at once when there is nothing to wait for."""
        cards = self._around.cards
        prefers = (
            self._function_pool.cards_for(order) if _CARDS & order.spec.resources.keys() else ()
        )
        if cards.take(order.attempt, order.spec, borrows=order.borrows_cards, prefers=prefers):
            self._start(order)
            return
        task = asyncio.create_task(
            cards.wait(order.attempt, order.spec, borrows=order.borrows_cards),
            name=f"GPUs of attempt {order.attempt}",
        )
        self._preparing[order.attempt] = task
        task.add_done_callback(lambda done: self._has_cards(order, done))

    def _has_cards(self, order: RunAttempt, done: asyncio.Task[None]) -> None:
        if done.cancelled():
            self._prepared(order.attempt, done)
        else:
            del self._preparing[order.attempt]
            self._start(order)

    def _make_way(self, order: RunAttempt) -> None:
        """End the idle function processes whose memory or GPUs the order needs."""
        if "memory_mb" in order.spec.resources or self._around.cards.of(order.attempt):
            others = [one for one, _ in self._held.values()]
            self._function_pool.make_way(order, others=others, memory_mb=self._around.memory_mb)

    def _has_addresses(self, attempt: AttemptId, done: asyncio.Task[RunAttempt]) -> None:
        if done.cancelled() or done.exception() is not None:
            self._prepared(attempt, done)
        else:
            del self._preparing[attempt]
            self._start(done.result())

    def _start(self, order: RunAttempt) -> None:
        if order.services:
            work = self._around.addresses.open(order)
            opening = asyncio.create_task(work, name=f"addresses of attempt {order.attempt}")
            self._preparing[order.attempt] = opening
            opening.add_done_callback(lambda done: self._has_addresses(order.attempt, done))
            return
        self._make_way(order)
        if is_shared(order.spec) and self._around.user is None:
            try:
                self._function_pool.start(order)
            except Exception as error:
                self._not_prepared(order.attempt, error)
            return
        if not self._takes_time(order) and self._is_ready(order):
            self._make_and_spawn(order)
            return
        task = asyncio.create_task(self._prepare(order), name=f"prepare attempt {order.attempt}")
        self._preparing[order.attempt] = task
        task.add_done_callback(lambda done: self._prepared(order.attempt, done))

    def terminate(self, attempt: AttemptId, *, is_told: bool = False) -> None:
        """Stop preparing it, or ask its processes to end, unless somebody else has."""
        if attempt in self._function_pool:
            self._function_pool.terminate(attempt, is_told=is_told)
        elif (task := self._preparing.get(attempt)) is not None:
            task.cancel()
        elif attempt in self._running:
            self._signalled.add(attempt)
            if not is_told:
                self.wardens.terminate(attempt)
        # else its process is being made: the core repeats the order once it exists

    def kill(self, attempt: AttemptId) -> None:
        """End its processes, or stop storing what it has left."""
        if attempt in self._function_pool:
            self._function_pool.kill(attempt)
        elif attempt in self._running:
            self._signalled.add(attempt)
            self.wardens.kill(attempt)
        else:
            self._ends.give_up(attempt)

    async def evict_environment(self) -> bool:
        """Delete one idle Python environment. Returns whether there was one."""
        return await self._isolation.evict_environment()

    def building(self) -> dict[AttemptId, str]:
        """The attempts that wait for their environment or setup, and for what."""
        return dict(self._isolation.building)

    def service_usage(self) -> dict[AttemptId, tuple[int, int]]:
        """CPU and memory of the services since the last call. A container's processes are not ours."""
        specs = {attempt: self._held[attempt][0].spec for attempt in self._running}
        return self._usage.sample(
            {
                attempt: self._running[attempt]
                for attempt, spec in specs.items()
                if spec.type == "service" and spec.isolation != "container"
            }
        )

    def counts(self) -> WorkerCounts:
        """For the leader's metrics."""
        sizes = self._isolation.environments.sizes_bytes()
        warm, idle = self._function_pool.warm_counts()
        return WorkerCounts(
            environments=len(sizes),
            environment_bytes=sum(sizes),
            exec_sessions=self.sessions.count,
            warm_processes=warm,
            warm_processes_idle=idle,
            warm_process_starts=self._function_pool.warm_starts,
            proxy=self._around.addresses.counts(),
        )

    def environments(self, asked: AskEnvironments) -> EnvironmentsSeen:
        """List or remove environments."""
        return self._isolation.environments.answer(asked)

    def output_bytes_max(self, attempt: AttemptId) -> int | None:
        """How much it may print by its own declaration."""
        return self._isolation.output_bytes_max(attempt)

    async def close(self) -> None:
        """Leave nothing: no process, no preparation, no folder being removed."""
        tasks = list(self._preparing.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self.sessions.close()
        await self._ends.close()
        await self._care.close()
        await self._function_pool.close()
        try:
            await self.wardens.close()
        finally:
            self._function_pool.hang_up()
            await self._isolation.close(is_handed_over=self.wardens.is_detached)
            if not self.wardens.is_detached:
                await self._workspaces.close()

    @property
    def health(self) -> tuple[ServiceHealth, ...]:
        """What has been told of the services that run."""
        return self._care.health

    # --- across a restart ---------------------------------------------------------------------

    def stop_preparing(self) -> None:
        """Cancel the attempts that have no process yet."""
        self._function_pool.stop_preparing()
        for task in self._preparing.values():
            task.cancel()

    def record(self, attempt: AttemptId) -> tuple[ProcessRecord | None, ResultRecord | None]:
        """What the next worker process needs to `adopt` a started attempt."""
        if attempt in self._function_pool:
            return self._function_pool.record(attempt), self._function_pool.results.get(attempt)
        order, workspace = self._held[attempt]
        if order.spec.interactive:
            return None, None  # its standard streams end with this process
        process = ProcessRecord(
            key=attempt,
            workspace=workspace.root.name,
            names=workspace.noted_names,
            isolation=self._isolation.record(attempt),
            health=next((one for one in self.health if one.attempt == attempt), None),
            exit=self._exits.get(attempt),
            pid=self._running.get(attempt, 0),
        )
        return process, None

    def detach(self) -> None:
        """Leave the recorded attempts, with their files, to the next worker process."""
        self.wardens.detach()
        self._ends.stop_judging()
        self._function_pool.hang_up()

    def adopt(self, record: Record) -> None:
        """Take over an attempt that an earlier worker process started."""
        record = replace(record, order=self._around.addresses.applied(record.order))
        order, attempt, process = record.order, record.order.attempt, record.process
        if process is None or process.call is not None:
            self._function_pool.adopt(record)
            return
        workspace = self._workspaces.adopt(process.workspace, names=process.names)
        self._held[attempt] = (order, workspace)
        self._files[attempt] = self._logs.resume(order.run, order.spec.id, attempt)
        self._isolation.adopt(attempt, order.spec, process.isolation)
        if order.spec.volumes:
            self._around.volumes.adopt(order, user=self._isolation.user_of(order.spec))
        self._transfers.starts(order, workspace)
        self._running[attempt] = process.pid
        if record.status.kill_cause:
            self._signalled.add(attempt)
        if order.port:
            self._care.expect(order, workspace)
            self._care.began(attempt, health=process.health)

    # --- standby: see `StandbyOrders` ---------------------------------------------------------

    def stand_by(self, order: RunAttempt) -> bool:
        """Only a process that needs nothing but a slot and a folder waits in the warden."""
        spec = order.spec
        if spec.call is not None or spec.artifacts_out or _CARDS & spec.resources.keys():
            return False
        if self._takes_time(order) or self._ends.is_storing or order.attempt == self._unprepared:
            return False
        if not self._workspaces.is_small(order.bundle, order.bundle_times):
            return False
        try:
            if not self._workspaces.is_ready(*self._project(order)):
                self._workspaces.fill_spare(*self._project(order))
                return False
            self._make_way(order)
            workspace = self._make(order)
            self._hand_over(order, workspace)
            self._spawn(order, workspace, is_standby=True)
        except Exception:  # it is tried again in its turn, and then the reason is told
            self._unprepared = order.attempt
            self.withdraw(order.attempt)
            return False
        return True

    def release(self, attempt: AttemptId, *, passes_slot: bool) -> None:
        """Start it, unless a slot was passed to it already."""
        self._warden.release(attempt, passes_slot=passes_slot)

    def withdraw(self, attempt: AttemptId) -> None:
        """Undo `stand_by`."""
        self._warden.withdraw(attempt)
        with contained(attempt, doing="the removal"):
            self._logs.abandon(attempt)
            self._clean_up(attempt)

    def stop_passing(self) -> None:
        """Let no job that runs now pass its slot on."""
        self._warden.stop_passing()

    # --- preparing ----------------------------------------------------------------------------

    def _takes_time(self, order: RunAttempt) -> bool:
        """Whether more than its folder has to be waited for."""
        if order.port or order.spec.interactive or self._isolation.takes_time(order.spec):
            return True
        return bool(order.spec.volumes or order.services) or self._transfers.needs_preparing(order)

    def _project(self, order: RunAttempt) -> tuple[Digest, Digest, Tenant]:
        """The job's files, and whose working copies it may inherit. Raises `TitanError`."""
        # A job of another user can pass open files to an accomplice, so only its run may follow it.
        if (user := self._isolation.user_of(order.spec)) is not None:
            return order.bundle, order.bundle_times, Tenant(order.run, (user.uid, user.groups[0]))
        return order.bundle, order.bundle_times, Tenant(order.env.get(namespaces.VARIABLE, ""))

    def _is_ready(self, order: RunAttempt) -> bool:
        """Whether a workspace has its files, and handing them over would not block."""
        try:
            bundle, times, tenant = self._project(order)
        except TitanError:
            return False  # preparing it reports the reason
        is_quick = tenant.owner is None or self._workspaces.is_small(bundle, times)
        return is_quick and self._workspaces.is_ready(bundle, times, tenant)

    def _make_and_spawn(self, order: RunAttempt) -> None:
        try:
            workspace = self._make(order)
            self._hand_over(order, workspace)
            self._spawn(order, workspace)
        except Exception as error:
            self._not_prepared(order.attempt, error)

    async def _prepare(self, order: RunAttempt) -> None:
        if order.port:
            await ports.wait_free(order.port)
        workspace = self._make(order)
        if order.bundle:
            await self._workspaces.fill(workspace, *self._project(order))
        if self._transfers.needs_preparing(order):
            await self._transfers.prepare(order, workspace)
        if self._isolation.takes_time(order.spec):
            await self._isolation.prepare(order, workspace, log_to=self._files[order.attempt])
        if order.spec.volumes:
            await self._around.volumes.attach(
                order,
                workspace.cwd,
                user=self._isolation.user_of(order.spec),
                is_open=self._isolation.has_image_user(order.spec),
            )
        if self._isolation.user_of(order.spec) is not None:
            await undisturbed(self._hand_over, order, workspace)
        if order.spec.interactive:
            await self.sessions.wait_for_client(order.attempt)
        self._spawn(order, workspace)

    def _prepared(self, attempt: AttemptId, done: asyncio.Task[object]) -> None:
        del self._preparing[attempt]
        if done.cancelled():
            self._could_not_start(attempt, "it was killed before it started")
        elif (error := done.exception()) is not None:
            self._not_prepared(attempt, error)

    def _not_prepared(self, attempt: AttemptId, error: BaseException) -> None:
        reason = reason_of(error, attempt=attempt, doing="the preparation")
        finding = (NO_PROGRAM, error.program) if isinstance(error, NoProgram) else ()
        self._could_not_start(attempt, reason, cause=self._cause(error), finding=finding)

    def _make(self, order: RunAttempt) -> Workspace:
        workspace = self._workspaces.take(*self._project(order))
        self._held[order.attempt] = (order, workspace)
        self._files[order.attempt] = self._logs.begin(order.run, order.spec.id, order.attempt)
        return workspace

    def _env(self, order: RunAttempt, workspace: Workspace) -> dict[bytes, bytes]:
        told = self._workspaces.told.of
        env = env_vars.of_attempt(
            order,
            base=self._around.base_env,
            masters=",".join(self._around.masters()),
            roots=self._around.roots(),
            tmp=told(workspace.tmp),
            output=told(workspace.output),
            checkpoint=told(workspace.checkpoint),
            devices=self._around.cards.env(order.attempt),
        )
        if order.spec.volumes:
            env |= mounts.variables(self._around.volumes.mounts_of(order.attempt))
        return env

    def _hand_over(self, order: RunAttempt, workspace: Workspace) -> None:
        if (user := self._isolation.user_of(order.spec)) is not None:
            user.hand_over(workspace, order.attempt)

    def _spawn(self, order: RunAttempt, workspace: Workspace, *, is_standby: bool = False) -> None:
        env = self._env(order, workspace)
        self._transfers.starts(order, workspace)
        if order.spec.call is not None:
            paths = self._transfers.values.paths(order.attempt)
            (workspace.root / CALL_FILE_NAME).write_bytes(encode(call_of(order, paths)))
            if self._around.user is not None:
                for path in (workspace.root / CALL_FILE_NAME, *map(Path, paths.values())):
                    path.chmod(0o644)  # only who knows their names gets there
        if order.spec.interactive:
            log_to = self._files[order.attempt]
            launch = self.sessions.launch(order, workspace, env=env, log_to=log_to)
        else:
            launch = self._isolation.launch(order, workspace, env=env)
        if self._isolation.needs_look(order.attempt):
            self._warden.set_farewell(*self._isolation.farewell())
        how = dict(launch.how, is_standby=is_standby)
        if order.spec.type == "service":
            how["is_service"] = True
        if order.spec.tells_files:
            workspace.note_names()
        if order.spec.stdin:  # a warm Python has none
            how |= {"stdin": os.fsencode(order.spec.stdin), "is_script": False}
        if order.spec.tells_stderr:
            how |= {"marks": list(MARKS), "is_script": False}
        if order.secrets:
            how["hidden"] = secret_env.hidden(order)
        if (user := self._isolation.user_of(order.spec)) is not None:
            how = {**how, **user.how(order.attempt), "is_script": False}  # a warm Python is ours
        self._warden.spawn(
            order.attempt,
            argv=launch.argv,
            cwd=workspace.cwd,
            env=launch.env,
            log=self._files[order.attempt],
            how=how,
        )
        if order.port:
            self._care.expect(order, workspace)

    def _cause(self, error: BaseException) -> str:
        """Only what the declaration is to blame for is hopeless; the rest may work elsewhere or later."""
        if isinstance(error, ports.PortInUse):
            return error.code
        if isinstance(error, (CannotStart, ValueError)):
            return "start_failed"
        if isinstance(error, InputLost):
            return DISCONNECTED  # given back: the input is recomputed first
        if not is_own_trouble(error):
            return "not_prepared" if self._around.leader.is_set() else DISCONNECTED
        self._on_unfit()
        return UNFIT_WORKER

    def _could_not_start(
        self, attempt: AttemptId, detail: str, *, cause: str = "start_failed", finding: Finding = ()
    ) -> None:
        with contained(attempt, doing="the removal"):
            self._clean_up(attempt)
        self._feed(StartFailed(attempt=attempt, detail=detail, cause=cause, finding=finding))

    def _clean_up(self, attempt: AttemptId, *, log_bytes: int | None = None) -> None:
        if self.wardens.is_detached:
            return
        self.wardens.forget(attempt)
        self._exits.pop(attempt, None)
        self._isolation.forget(attempt)
        self._around.cards.give_back(attempt)
        self._around.volumes.detach(attempt)
        self._files.pop(attempt, None)
        self._transfers.over(attempt)
        now_ms = self._around.wall_clock_ns() // 1_000_000
        was_told = attempt not in self._signalled  # else nobody may want to hear how it ended
        # The leader asks for the log of an attempt that it killed, even for one that is empty.
        size_bytes = log_bytes if was_told else None
        path = self._logs.end(attempt, now_ms=now_ms, size_bytes=size_bytes)
        self._care.ended(attempt)
        order, workspace = self._held.pop(attempt, (None, None))
        self._signalled.discard(attempt)
        is_small = was_told and (log_bytes or 0) <= LOG_INLINE_BYTES_MAX
        if order is not None and path is not None and log_bytes and not is_small:
            self._shipper.add(Finished(order.run, order.spec.id, attempt, path, log_bytes))
        if order is not None and workspace is not None:
            may_be_in_use = order.spec.isolation == "container" and not was_told  # by the engine
            self._workspaces.give_back(workspace, may_be_in_use=may_be_in_use)

    # --- the warden's reports -----------------------------------------------------------------

    def on_started(self, attempt: AttemptId, pid: int) -> None:
        """The process runs."""
        if attempt < KEYS_BELOW:
            self._function_pool.on_started(attempt)
        if attempt < 0:
            return  # one of the worker's own
        log.debug("attempt %d is process %d", attempt, pid, extra=about(attempt))
        self._running[attempt] = pid
        self.started.append(attempt)
        self._feed(ProcessStarted(attempt=attempt))
        self._care.began(attempt)

    def on_start_failed(self, attempt: AttemptId, errno: int, text: str) -> None:
        """The process could not be made."""
        reason = os.strerror(errno) if errno else text
        if attempt < KEYS_BELOW:
            self._function_pool.on_start_failed(attempt, reason)
            return
        if attempt < 0:
            self._tools.on_start_failed(attempt, reason)
            return
        detail = f"the process could not be started: {reason}"
        if errno in _OF_THE_MACHINE or (errno and not self._can_hold(attempt)):
            self._could_not_start(attempt, detail, cause=self._cause(OSError(errno, text)))
        else:
            self._could_not_start(attempt, detail)

    def _can_hold(self, attempt: AttemptId) -> bool:
        """Whether the folders are there in which the process was to start and to print."""
        _, workspace = self._held[attempt]
        return workspace.cwd.is_dir() and self._files[attempt].parent.is_dir()

    def on_exited(
        self,
        attempt: AttemptId,
        *,
        exit_code: int,
        duration_us: int,
        log_bytes: int,
        cpu_us: int,
        memory_kb: int,
    ) -> None:
        """The process has ended and what it left behind has been killed."""
        if attempt < KEYS_BELOW:
            self._function_pool.on_exited(
                attempt,
                exit_code=exit_code,
                duration_us=duration_us,
                cpu_us=cpu_us,
                memory_kb=memory_kb,
            )
            return
        if attempt < 0:
            self._tools.on_exited(attempt, exit_code=exit_code)
            return
        self._running.pop(attempt, None)
        exit_code = self.sessions.job_ended(attempt, exit_code=exit_code)
        if self._held[attempt][0].spec.interactive:  # its session has just completed the log
            with contextlib.suppress(OSError):
                log_bytes = self._files[attempt].stat().st_size
        self._exits[attempt] = (exit_code, duration_us, log_bytes, cpu_us, memory_kb)
        cpu_us, memory_mb = self._isolation.used(attempt, cpu_us=cpu_us, memory_mb=in_mb(memory_kb))
        is_in_background = attempt in self._in_background
        self._in_background.discard(attempt)
        text = self._logs.read_small(attempt) if log_bytes else b""
        now_ms = self._around.wall_clock_ns() // 1_000_000
        ended = ProcessEnded(
            attempt=attempt,
            exit_code=exit_code,
            duration_us=duration_us,
            log_bytes=log_bytes,
            log=text,
            log_times=text and self._logs.small_times(attempt, text, now_ms=now_ms),
            cpu_us=cpu_us,
            memory_mb=memory_mb,
            detail=_IN_BACKGROUND if is_in_background and not exit_code else "",
        )
        order, workspace = self._held[attempt]
        self._ends.take(ended, order=order, workspace=workspace, log_file=self._files[attempt])

    def _ended(self, end: ProcessEnded) -> None:
        with contained(end.attempt, doing="the removal"):
            self._clean_up(end.attempt, log_bytes=end.log_bytes)
        self._feed(end)

    def on_slot_passed(self, attempt: AttemptId) -> None:
        """The first order on standby starts in its place."""
        self._feed(SlotPassed(attempt=attempt))

    def on_passing_stopped(self) -> None:
        """Nothing starts without an order any more."""
        self._on_passing_stopped()

    def on_background(self, attempt: AttemptId) -> None:
        """A service has gone to the background, or has crashed beside its helpers."""
        self._in_background.add(attempt)

    def on_terminated(self) -> None:
        """Somebody has sent TERM to the warden, and surely not to it alone."""
        self._feed(Terminated(is_below=True))

    def on_warden_lost(self) -> None:
        """No process can be controlled any more."""
        self._on_warden_lost()
