"""The worker process: the core and everything it needs, put together, started and taken apart.

Owns the event loop's side of things: events go to the core one at a time, and its instructions are
carried out in order before the next event is looked at. `core.py` decides, `runner.py` runs, `session.py`
talks to the leader. Unless it ends by `hand_over`, `run` leaves no process running.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import datetime
import logging
import os
import socket
import time
from collections import deque
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

import titan
from titan.api.commands import VERSION
from titan.errors import Fatal, ProtocolError, UserError
from titan.exec.attempt import Phase
from titan.exec.config import WorkerConfig
from titan.exec.core import WorkerCore
from titan.exec.core_events import (
    Escalate,
    Event,
    Forget,
    Instruction,
    Kill,
    OutputTooLarge,
    RefuseLeader,
    Report,
    Rest,
    Send,
    Start,
    Stop,
    Terminated,
    TimePassed,
)
from titan.exec.datadir import DataDir
from titan.exec.files.attempts import AttemptFiles
from titan.exec.files.cache import FileCache
from titan.exec.files.left_files import LeftFiles
from titan.exec.files.master_links import MasterLinks
from titan.exec.handover.inheritance import Inheritance, inherit
from titan.exec.handover.restart import Handover
from titan.exec.host import resources as host
from titan.exec.host.disk_space import CacheEvictor
from titan.exec.host.fitness import Fitness
from titan.exec.host.gpu_cards import GpuCards
from titan.exec.host.gpus import Cards, find_gpus
from titan.exec.host.job_user import JobUser
from titan.exec.host.skeleton import Skeleton
from titan.exec.isolation.capabilities import IsolationCapabilities
from titan.exec.isolation.detect import detect
from titan.exec.isolation.launcher import Isolation
from titan.exec.launch import env_vars
from titan.exec.leader.orphan_watch import watch_for_a_leader
from titan.exec.leader.outage_markers import OutageMarkers
from titan.exec.leader.outbox import Outbox
from titan.exec.leader.result_batching import ResultBatcher
from titan.exec.leader.session import LeaderSession
from titan.exec.log_fields import naming_jobs
from titan.exec.logs.reader import serve_log
from titan.exec.logs.shipping import LogShipper
from titan.exec.logs.store import LogStore
from titan.exec.proxy.addresses import StableAddresses
from titan.exec.proxy.client import ProxyClient
from titan.exec.runner import Runner, RunnerContext
from titan.exec.standby import Standby
from titan.exec.transient.results import TransientResults
from titan.exec.volumes.store import VolumeStore
from titan.exec.warden.client import kill_leftovers
from titan.exec.workspaces.bundles import BundleCache
from titan.exec.workspaces.pool import WorkspacePool
from titan.exec.workspaces.shared_folder import open_shared
from titan.files.data_folders import CREDENTIALS
from titan.ids import AttemptId, new_incarnation
from titan.spec.version_gates import Since
from titan.wire.channel import Channel
from titan.wire.messages import (
    PROTOCOL,
    ROLE_WORKER,
    AskEnvironments,
    AuthoritiesAre,
    Confirmed,
    Exec,
    FetchLeftFiles,
    Heartbeat,
    Hello,
    KillAttempt,
    LeaveNow,
    Leaving,
    Message,
    ReadLog,
    Register,
    Registered,
    Restarting,
    Retract,
    RunAttempt,
    ServiceHealth,
    SlotsLent,
)
from titan.wire.messages.discovery import ServiceRoutes
from titan.wire.messages.transient import DropCopies, FetchResult, KeepResults
from titan.wire.messages.volumes import VolumeTasks
from titan.wire.own_troubles import OwnTroubles, Validity

if TYPE_CHECKING:
    from titan.security.credentials import Credentials
    from titan.security.enrolling import Renewal

log = logging.getLogger(__name__)

_LAST_LOGS_S: Final = 5.0  # for logs that only a worker has that leaves for good
_TICK_S: Final = 0.05  # how late a time-out or an output limit may be noticed
_LEADER_SAYS: Final = (RunAttempt, KillAttempt, Retract, SlotsLent, Confirmed, LeaveNow)


class Worker:
    """One worker. `run` it once; `stop` it from anywhere on the same loop."""

    def __init__(self, config: WorkerConfig) -> None:
        self._config = config
        self._policy = config.policy
        self._incarnation = new_incarnation()
        self._events: deque[Event] = deque()
        self._is_feeding = False
        self._over = asyncio.Event()
        self._finished = asyncio.Event()
        self._asked_to_stop: tuple[Event, ...] = ()
        self._busy = asyncio.Event()
        self._fatal: Exception | None = None
        self._is_open = False
        self._leader_reads = 0
        self._is_handing_over = False
        self._user = JobUser.find(config.run_as) if config.run_as else None
        self._credentials: Credentials | None = None
        self._renewal: Renewal | None = None
        self._started_ms = _now_ms()

    # --- life ---------------------------------------------------------------------------------

    async def run(self) -> None:
        """Work until `stop`, a leader's `LeaveNow`, or cancellation, which kills at once.

        Raises `Fatal` when the data directory is another worker's, when another worker uses this
        one's id, or when the warden has died.
        """
        self._data = DataDir(self._config.data_dir)
        with contextlib.closing(self._data):
            await self._join()
            proxy = await ProxyClient.adopt(self._data.proxy)
            if self._is_handing_over:
                if proxy is not None:
                    await proxy.close(is_kept=True)
                return  # inherited jobs stay with their wardens
            self._open(proxy)
            with naming_jobs(self._core.order):
                await self._work()

    async def _work(self) -> None:
        tasks = [
            asyncio.create_task(self._session.run(), name="leader session"),
            asyncio.create_task(self._tick(), name="worker clock"),
            asyncio.create_task(
                self._files.checkpoints.run(period_s=self._config.checkpoint_s),
                name="checkpoints",
            ),
            asyncio.create_task(self._shipper.run(), name="finished logs"),
            asyncio.create_task(self._transient.run(), name="transient results"),
            asyncio.create_task(self._left.run(), name="left files"),
            asyncio.create_task(self._addresses.run(), name="service proxy"),
            asyncio.create_task(self._evict_caches(), name="cache eviction"),
            asyncio.create_task(self._keep_certificate(), name="certificate"),
            asyncio.create_task(self._over.wait(), name="worker end"),
        ]
        if self._config.ephemeral:
            watch = watch_for_a_leader(
                self._session,
                self._core,
                orphan_ms=self._config.orphan_ms,
                leave=lambda: self._feed(LeaveNow(drain=True)),
            )
            tasks.append(asyncio.create_task(watch, name="orphan watch"))
        if self._config.time_limit_ms is not None:
            tasks.append(asyncio.create_task(self._leave_in_time(), name="time limit"))
        if self._config.keep_jobs:
            tasks.append(asyncio.create_task(self._handover.keep_recording(), name="job records"))
        try:
            for event in self._asked_to_stop:
                self._feed(event)
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
            if self._fatal is not None:
                raise self._fatal
        finally:
            await self._close(tasks)
            self._finished.set()

    def _time_left_ms(self) -> int | None:
        """Until the time limit makes it interrupt its jobs."""
        if self._config.time_limit_ms is None:
            return None
        ends_ms = self._started_ms + self._config.time_limit_ms - self._config.margin_ms
        return max(0, ends_ms - _now_ms())

    async def _leave_in_time(self) -> None:
        """Jobs have half of the margin to end. The other half is for uploading their checkpoints."""
        await asyncio.sleep((self._time_left_ms() or 0) / 1000)
        log.info("the time limit is near: interrupting running jobs and leaving")
        margin_ms = self._config.margin_ms
        self._feed(LeaveNow(timeout_ms=max(1, margin_ms // 2), is_time_limit=True))
        await asyncio.sleep(margin_ms / 1000)
        log.warning("the time limit is reached: exiting")

    async def stop(self, *, drain: bool = False, timeout_s: float = 0) -> None:
        """Take no more work, end what runs (with `drain`, let it end) and say goodbye.

        Returns when nothing is left of it; a second call without `drain` hurries the first. `timeout_s`:
        how long the caller will let it drain; services have as long to end.
        """
        leave = LeaveNow(drain=drain, timeout_ms=int(timeout_s * 1000))
        self._asked_to_stop = (Terminated(), leave) if drain else (leave,)
        if self._is_open:
            for event in self._asked_to_stop:
                self._feed(event)
            await self._finished.wait()

    async def hand_over(self, *, is_terminated: bool = False) -> bool:
        """Exit, and leave running jobs to the next worker on this data directory.

        Returns False if that is impossible; the caller should then `stop`. `is_terminated`: the cause is
        SIGTERM, which may have reached the jobs too.
        """
        self._is_handing_over = True
        if not self._is_open:
            return True
        if not self._handover.listen():
            return False
        if is_terminated:
            self._feed(Terminated())
        await self._runner.sessions.close()  # while the warden still reports their ends
        await self._handover.settle()
        if not self._over.is_set():
            self._is_open = False
            holds = (*self._handover.detach(), *self._outbox.attempts)
            self._reports.send_now()
            if self._leader_reads >= Since.LOST_AFTER:
                self._session.send(Restarting(holds=holds, within_ms=self._config.restart_ms))
            self._over.set()
        await self._finished.wait()
        return True

    async def _join(self) -> None:
        """Have a certificate when the cluster is a safe one: by the token, or from the life before."""
        folder = self._data.root / CREDENTIALS
        if not self._config.token and not self._config.own_files and not folder.is_dir():
            return
        from titan.security.credentials import Credentials

        credentials = Credentials(folder)
        credentials.use(self._config.own_files)
        if credentials.own_files is not None:
            self._credentials = credentials
            self._config = dataclasses.replace(self._config, tls=credentials.client)
            return
        now = datetime.datetime.now(datetime.UTC)
        if not self._config.token and credentials.exist and credentials.has_ended(now=now):
            raise UserError(
                "this worker's certificate expired while it was offline",
                hint="start it with --token; `titan tokens create worker` creates one",
            )
        from titan.security.enrolling import enroll_if_needed

        await enroll_if_needed(
            credentials,
            self._config.token,
            role="worker",
            masters=self._config.masters,
            name=self._data.worker,
            hosts=(self._config.advertise,),
        )
        self._credentials = credentials
        self._config = dataclasses.replace(self._config, tls=credentials.client)

    def _roots(self) -> str:
        """Whom jobs trust."""
        return "" if self._credentials is None else self._credentials.roots.decode("ascii")

    async def _keep_certificate(self) -> None:
        """Ask for the next certificate in time."""
        if self._credentials is None:
            await asyncio.Event().wait()
            return
        from titan.security.enrolling import Renewal

        self._renewal = Renewal(
            self._credentials,
            masters=lambda: self._session.masters,
            hosts=(self._config.advertise,),
        )
        await self._renewal.run()

    def _open(self, proxy: ProxyClient | None) -> None:
        config, data = self._config, self._data
        found = inherit(data.wardens)
        kept, wardens = found.attempts, [warden.pid for warden in found.wardens]
        if left := kill_leftovers(data.root, wardens=wardens, attempts=kept):
            log.warning("killed %d processes left by a previous worker process", left)
        has_gpus = config.resources.get("gpus") != 0
        cards = find_gpus(os.environ) if has_gpus else Cards()
        self._resources = host.detect_resources(config.resources, cards=cards)
        self._cards = GpuCards(cards, count=self._resources.get("gpus", 0))
        self._fitness = Fitness(data.root)
        self._troubles = OwnTroubles(data.root, certificates=self._certificates)
        self._outbox = Outbox(data.outbox)
        self._logs = LogStore(
            data.logs, bytes_max=config.logs_bytes_max, files_max=config.logs_max, kept=kept
        )
        self._core = WorkerCore(
            slots=config.slots,
            kill_grace_ms=config.kill_grace_ms,
            outbox=self._outbox.attempts,
        )
        self._open_links()
        techniques = detect(config, worker=data.worker, data_dir=data.root, kept=kept)
        if self._user is not None and techniques.sandbox is not None:
            techniques.sandbox.drop_root(self._user)
        self._offered = (*config.offered, *techniques.offered())
        self._open_files()
        self._addresses = StableAddresses(
            config,
            path=data.proxy,
            leader=self._session,
            engine=techniques.engine,
            inherited=proxy,
            orders=lambda: filter(None, map(self._core.order, self._core.holds())),
        )
        self._open_runner(techniques, found)
        self._outage = OutageMarkers(self._runner.output_folders)
        self._standby = Standby(self._core, self._runner)
        if self._user is not None:
            self._user.open_folder(data.root)
            os.umask(0o077)  # of what this process writes from now on; jobs have their own
        self._skeleton = Skeleton(data.root)
        self._handover = Handover(
            core=self._core,
            runner=self._runner,
            cards=self._cards,
            config=config,
            folder=data.wardens,
            feed=self._feed,
        )
        self._is_open = True
        self._handover.adopt(found.records, check_output=self._check_output)

    def _open_links(self) -> None:
        """The session with the leader, and the ways to masters for data."""
        config, data = self._config, self._data
        hello = Hello(
            role=ROLE_WORKER,
            id=data.worker,
            protocol=PROTOCOL,
            cluster_id=config.cluster_id,
            incarnation=self._incarnation,
        )
        self._session = LeaderSession(self, config=config, hello=hello)
        self._reports = ResultBatcher(self._session.send)
        self._links = MasterLinks(
            lambda: self._session.masters,
            worker=data.worker,
            cluster_id=config.cluster_id,
            tls=config.tls,
        )

    def _open_files(self) -> None:
        """What comes from the cluster for jobs, and what goes there."""
        config, data = self._config, self._data
        self._bundles = BundleCache(
            data.bundles, source=self._links, bytes_max=config.bundles_bytes_max
        )
        self._cache = FileCache(data.files, source=self._links, bytes_max=config.files_bytes_max)
        self._transient = TransientResults(
            config, data, cache=self._cache, leader=self._session, credentials=self._credentials
        )
        self._left = LeftFiles(data.left)
        self._files = AttemptFiles(
            left=self._left,
            links=self._links,
            cache=self._cache,
            transient=self._transient,
            scratch=data.scratch,
            user=self._user,
        )
        self._volumes = VolumeStore(
            data.volumes,
            scratch=data.scratch,
            worker=data.worker,
            links=self._links,
            user=self._user,
        )
        self._shipper = LogShipper(self._links, logs=data.logs, scratch=data.scratch)

    def _open_runner(self, techniques: IsolationCapabilities, found: Inheritance) -> None:
        """What starts jobs, with all that is around them."""
        config, data = self._config, self._data
        self._workspaces = WorkspacePool(
            data.work, bundles=self._bundles, files=self._cache, kept=found.workspaces
        )
        self._runner = Runner(
            feed=self._feed,
            workspaces=self._workspaces,
            logs=self._logs,
            files=self._files,
            shipper=self._shipper,
            context=RunnerContext(
                python=config.python,
                base_env=env_vars.base(
                    os.environ,
                    worker=data.worker,
                    data_dir=data.root,
                    capabilities=self._offered,
                    handed=config.env,
                    shared=open_shared(config.shared, user=self._user),
                    user={} if self._user is None else self._user.env,
                ),
                user=self._user,
                masters=lambda: self._session.masters,
                roots=self._roots,
                advertise=config.advertise,
                leader=self._session.presence,
                volumes=self._volumes,
                addresses=self._addresses,
                cards=self._cards,
                memory_mb=self._resources.get("memory_mb", 0),
                wall_clock_ns=config.wall_clock_ns,
            ),
            isolation=Isolation(
                private=data.private,
                environments=data.environments,
                techniques=techniques,
                env=env_vars.of_helpers(
                    os.environ,
                    data_dir=data.root,
                    user={} if self._user is None else self._user.env,
                ),
                environments_max=config.environments_max,
                build_timeout_s=config.build_timeout_s,
                has_left=data.root / "containers",
                kept=found.attempts,
                kept_layers=found.layers,
                mounts_of=self._volumes.mounts_of,
                handed=config.env,
                cards=self._cards,
            ),
            inheritance=found,
            on_warden_lost=self._on_warden_lost,
            on_passing_stopped=self._on_passing_stopped,
            on_health=self._on_health,
            on_unfit=self._restore_folders,
            on_broken=self._on_broken,
        )

    async def _close(self, tasks: list[asyncio.Task[Any]]) -> None:
        is_sent_away = self._over.is_set() and not self._asked_to_stop and self._fatal is None
        self._is_open = False
        self._over.set()
        self._reports.send_now()
        self._session.close()
        for task in tasks:
            task.cancel()
        try:
            await self._runner.close()
            if self._fatal is not None:  # the orphans of an inherited warden are not our children
                kill_leftovers(self._data.root)
            if is_sent_away and not self._runner.wardens.is_detached:
                await asyncio.gather(*tasks, return_exceptions=True)
                await self._shipper.send_last(timeout_s=_LAST_LOGS_S)
        finally:
            await self._volumes.close()
            await self._bundles.close()
            await self._cache.close()
            self._links.close()
            await asyncio.gather(*tasks, return_exceptions=True)
            await self._addresses.close(is_handed_over=self._runner.wardens.is_detached)
            self._outbox.close()

    def _on_warden_lost(self) -> None:
        self._fatal = Fatal(
            "the warden died, so its processes were killed and this worker is exiting"
        )
        self._over.set()

    def _on_passing_stopped(self) -> None:
        for message in self._standby.passing_stopped():
            self._feed(message)

    async def _evict_caches(self) -> None:
        async def evict_log() -> bool:
            await asyncio.sleep(0)
            return self._logs.evict(keeps=self._shipper.is_unsent)

        await CacheEvictor(
            self._data.root,
            cheap=(self._cache.evict, self._workspaces.evict, self._bundles.evict),
            costly=(
                evict_log,
                self._runner.evict_environment,
                self._left.evict,
                self._volumes.caches.evict,
            ),
            cached_bytes=lambda: self._cache.size_bytes + self._bundles.size_bytes,
        ).run(wake=self._cache.grown)

    def _restore_folders(self) -> None:
        """Something could not be started for want of a folder or of room: begin with what is there."""
        self._skeleton.restore()
        self._logs.look_again()
        self._bundles.look_again()
        self._workspaces.look_again()

    def _on_health(self, told: ServiceHealth) -> None:
        self._session.send(told)  # what nobody hears now is told after the next registration

    def _on_broken(self, error: BaseException) -> None:
        self._fatal = Fatal(f"internal worker error: {error!r}")
        self._over.set()

    # --- events in, instructions out ----------------------------------------------------------

    def _feed(self, event: Event) -> None:
        """Give the core an event. One that arises while instructions are carried out waits its turn."""
        self._events.append(event)
        if self._is_feeding or not self._is_open:
            return
        self._is_feeding = True
        try:
            while self._events:
                for instruction in self._standby.handle(self._events.popleft(), now_ms=_now_ms()):
                    self._carry_out(instruction)
            self._standby.fill()
        except Exception as error:  # half-done instructions are no state to go on from
            log.exception("the worker cannot continue")
            self._fatal = error
            self._over.set()
        finally:
            self._is_feeding = False
        self._busy.set()

    def _carry_out(self, instruction: Instruction) -> None:
        match instruction:
            case Start(order):
                self._runner.start(order)
            case Report(result):
                with _disk_trouble("save a result"):
                    self._outbox.add(result)
                may_wait = self._core.may_delay(result.attempt, untold=len(self._reports))
                self._reports.add(result, may_wait=may_wait)
            case Rest(why):
                rest_ms = self._fitness.failed(why, now_ms=_now_ms())
                log.error(
                    "cannot start jobs; not accepting any for %.0f s: %s", rest_ms / 1000, why
                )
                self._session.send(self.heartbeat())  # before what it gives back could return
            case Forget(attempts):
                with _disk_trouble("delete a result"):
                    self._outbox.remove(attempts)
            case Kill(attempt, is_told):
                self._runner.terminate(attempt, is_told=is_told)
            case Escalate(attempt):
                self._runner.kill(attempt)
            case Send(message):
                self._reports.send_now()
                self._session.send(message)
            case RefuseLeader(epoch):
                log.warning("stale leader: epoch %d is older than %d", epoch, self._core.epoch_seen)
                self._session.leave_leader()
            case Stop():
                self._reports.send_now()
                self._over.set()

    async def _tick(self) -> None:
        """Look at the clock and at the logs while there is anything to look after."""
        while True:
            await asyncio.sleep(_TICK_S)
            has_logs = self._check_output()
            if not self._session.is_registered:
                self._outage.disconnected(now_ms=_now_ms())
            due_ms = self._core.due_ms()
            if due_ms is not None and due_ms <= _now_ms():
                self._feed(TimePassed())
            if due_ms is None and not has_logs:
                self._busy.clear()
                await self._busy.wait()

    def _check_output(self) -> bool:
        """Enforce the output limits. Returns whether any log is being written."""
        limit_bytes = self._config.output_bytes_max
        sizes = list(self._logs.sample(now_ms=self._config.wall_clock_ns() // 1_000_000))
        for attempt, size_bytes in sizes:
            own_bytes = self._runner.output_bytes_max(attempt)
            if size_bytes > min(limit_bytes, own_bytes or limit_bytes):
                self._feed(OutputTooLarge(attempt=attempt))
        return bool(sizes)

    # --- the session's questions --------------------------------------------------------------

    def registration(self) -> Register:
        """What to register as, now."""
        return Register(
            reads=VERSION,
            worker=self._data.worker,
            incarnation=self._incarnation,
            name=self._config.name or socket.gethostname(),
            policy=self._policy,
            capabilities=self._offered,
            slots=self._config.slots,
            resources=self._resources,
            holds=self._core.holds(),
            epoch_seen=self._core.epoch_seen,
            version=titan.__version__,
            ephemeral=self._config.ephemeral,
            idle_ms=self._config.idle_ms,
            launch=self._config.launch,
            host=self._config.advertise,
            machine=host.machine_id(),
            ports=self._config.service_ports,
            lost_after_ms=self._config.lost_after_ms,
            time_left_ms=self._time_left_ms(),
        )

    def heartbeat(self) -> Heartbeat:
        """What to say at the next beat."""
        rest = self._fitness.rest(now_ms=_now_ms())
        building, outage = self._runner.building(), self._links.outage
        starting = self._core.starting() if outage else ()
        return host.heartbeat(
            self._data.root,
            started=self._runner.take_started(),
            rest=rest,
            troubles=self._troubles.look(),
            cards=self._cards.uses,
            waits=self._files.waits(),
            usage=self._runner.service_usage(),
            building=building,
            outages={one: outage for one in starting if one not in building},
            counts=self._runner.counts(),
        )

    def _certificates(self) -> Iterator[tuple[str, Validity]]:
        if self._credentials is not None and self._credentials.exist:
            whose = f"of worker {self._config.name or socket.gethostname()}"
            yield from self._credentials.validities(whose)

    def on_registered(self, registered: Registered) -> None:
        """Settle what is held against what the leader knows, then repeat what it may have missed."""
        self._reports.forget()
        self._leader_reads = registered.reads
        self._outage.connected()
        if registered.may_stay:
            self._stay()
        self._feed(registered)
        self._runner.started = list(self._runner.running)
        self._transient.on_registered(leader_reads=registered.reads)
        self._addresses.on_registered(can_watch=registered.reads >= Since.STABLE_ADDRESSES)
        for result in self._outbox:
            self._session.send(result)
        for health in self._runner.health:
            self._session.send(health)

    def on_message(self, message: Message) -> None:
        """The leader said something."""
        if isinstance(message, AuthoritiesAre):
            if self._renewal is not None:
                self._renewal.follow(message.authorities, within_s=message.within_ms / 1000)
            return
        if isinstance(message, VolumeTasks):
            self._volumes.carry_out(message)
            return
        if isinstance(message, KeepResults):
            self._transient.keep(message)
            return
        if isinstance(message, ServiceRoutes):
            if message.epoch >= self._core.epoch_seen:
                self._addresses.on_routes(message)
            return
        if isinstance(message, DropCopies):
            self._transient.drop_copies(message)
            return
        if not isinstance(message, _LEADER_SAYS):
            raise ProtocolError(f"unexpected note {type(message).__name__}")
        if isinstance(message, SlotsLent):
            self._cards.lend(message.attempt, is_lent=message.is_lent)
        if isinstance(message, LeaveNow) and message.is_taken_back:
            self._stay()
        else:
            self._feed(message)

    def _stay(self) -> None:
        """The leader does not send this worker away, or not any more. Who ended it here decides."""
        if self._asked_to_stop:
            self._session.send(Leaving())
        else:
            self._feed(LeaveNow(is_taken_back=True))

    async def on_channel(self, message: Message, channel: Channel) -> Message:
        """The leader wants a log or a transient result, or relays an exec session."""
        if isinstance(message, Exec):
            return await self._runner.sessions.serve(message, channel, attempts=self._core)
        if isinstance(message, FetchResult):
            return await self._transient.serve(message, channel)
        if isinstance(message, FetchLeftFiles):
            return await self._left.serve(message, channel)
        if isinstance(message, AskEnvironments):
            return self._runner.environments(message)
        if not isinstance(message, ReadLog):
            raise ProtocolError(f"unexpected channel {type(message).__name__}")
        if message.follow:
            await self._wait_for_log(message.attempt)
        return await serve_log(message, channel, logs=self._logs)

    async def _wait_for_log(self, attempt: AttemptId) -> None:
        """A follower may ask before the attempt has been started."""
        while (phase := self._core.phase(attempt)) in (Phase.QUEUED, Phase.STARTING):
            if phase is Phase.STARTING and self._logs.is_running(attempt):
                return
            await asyncio.sleep(_TICK_S)


@contextlib.contextmanager
def _disk_trouble(what: str) -> Iterator[None]:
    """A full disk does not stop the worker: memory has the result, and at worst its job runs again."""
    try:
        yield
    except OSError as error:
        log.error("could not %s on disk: %s", what, error)


def _now_ms() -> int:
    return time.monotonic_ns() // 1_000_000
