"""Records that workers join and leave, and whether they take work.

Heartbeats are not here: they never enter the log, only what they change does.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from titan.api.workers import (
    ConfirmExits,
    ConfirmWorkerOff,
    DescribeWorker,
    DisconnectWorker,
    ExpireWorker,
    JoinWorker,
    ReportBuild,
    RetireWorker,
    SetWorkerMode,
)
from titan.config import PORT_MAX
from titan.fsm.backups.restore_counters import MARGIN
from titan.fsm.jobs import attempts
from titan.fsm.jobs.service_restarts import restart_proofs
from titan.fsm.jobs.worker_resources import count_anew
from titan.fsm.kernel import timers
from titan.fsm.kernel.events import (
    ProgressReported,
    VolumeChanged,
    WorkerChanged,
    WorkerExpired,
    WorkerJoined,
)
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Applied, Outcome, Rejected
from titan.fsm.kernel.slices import Sliced, parts_of
from titan.fsm.replicas import routes, unconfirmed
from titan.fsm.replicas.deployments import is_own_job
from titan.fsm.rules.worker_policies import excluded_attempts, traits_of
from titan.fsm.services import handlers as services
from titan.fsm.sharing import claims
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Attempt, State, Worker
from titan.fsm.volumes import claims as volume_claims
from titan.fsm.volumes import folders
from titan.fsm.volumes.placement import STOPPED, home_of, keys_of, writer_of
from titan.fsm.workers import adoption, lost_after, pools
from titan.fsm.workers.volumes import untie
from titan.ids import AttemptId, WorkerId
from titan.limits import (
    BUILD_TEXT_CHARS_MAX,
    DURATION_MS_MAX,
    HOST_CHARS_MAX,
    NAME_CHARS_MAX,
    SLOTS_PER_WORKER_MAX,
    WORKER_FORGET_MS,
    WORKERS_MAX,
)
from titan.spec.messages import msg
from titan.spec.namespaces import qualified
from titan.spec.version_gates import Since

MODES: Final = ("open", "cordoned", "draining")


@handles(JoinWorker)
def join_worker(state: State, cmd: JoinWorker, at: Stamp) -> Outcome:
    """A worker is here, for the first time, again, or in a new life.

    Attempts of its former life that it does not hold died with it and are closed as lost. Whether
    another live process uses the same id is for the leader to find out before it proposes this.
    """
    refusal = _why_not(state, cmd)
    if refusal is not None:
        return refusal
    worker = state.workers.get(cmd.worker)
    if worker is not None and (worker.incarnation != cmd.incarnation or cmd.port_uses):
        gone = [number for number in worker.live if not _keeps(state, cmd, number)]
        refusal = attempts.why_not_lost(state, gone)
        if refusal is not None:
            return refusal
    if worker is not None and (refusal := adoption.why_not_yet(state, worker)):
        return refusal
    excluded = excluded_attempts(state, worker) if worker is not None and cmd.admins_only else []
    if refusal := _why_volumes_wait(state, cmd) or attempts.why_not_lost(state, excluded):
        return refusal
    turn = Turn(state, at)
    if worker is None:
        worker = Worker(
            id=cmd.worker,
            incarnation=cmd.incarnation,
            name=cmd.name,
            capabilities=(),
            slots=cmd.slots,
            resources={},
            joined_ms=at.now_ms,
        )
        state.workers[cmd.worker] = worker
    elif worker.incarnation != cmd.incarnation:
        _begin_new_life(turn, worker, cmd)
    worker.name = cmd.name
    worker.capabilities = cmd.capabilities
    worker.policy, worker.admins_only = cmd.policy, cmd.admins_only
    for attempt in filter(None, map(state.attempts.get, excluded)):
        attempts.release(turn, attempt, cause="drained")
    worker.slots = cmd.slots
    if worker.resources != cmd.resources:
        worker.resources = cmd.resources
        count_anew(state, worker)
    worker.version = cmd.version
    worker.ephemeral = cmd.ephemeral
    worker.idle_ms = cmd.idle_ms
    if not worker.online:
        restart_proofs(turn, worker)
    worker.online = True
    was_awaited = worker.is_awaited
    worker.lost_after_ms = cmd.lost_after_ms
    worker.ends_ms = cmd.ends_ms
    worker.expired_ms = worker.disconnected_ms = worker.restart_ms = 0
    _reconcile_volumes(turn, worker, cmd)
    if cmd.port_uses:
        _learn_ports(turn, worker, cmd)
    if worker.adoptable:
        adoption.adopt(turn, worker, holds=dict.fromkeys(cmd.holds))
    unconfirmed.worker_joined(turn, worker)
    if was_awaited:
        unconfirmed.note_strangers(turn, worker, cmd.holds)
    if cmd.launch:
        pools.joined(turn, worker, cmd.launch)
    turn.events.append(WorkerJoined(worker.id))
    return turn.done()


def _learn_ports(turn: Turn, worker: Worker, cmd: JoinWorker) -> None:
    """An attempt of the backup whose port has been used since has ended. It must not be sent again."""
    routes.note_uses(turn.state, cmd)
    used = {one.port for one in cmd.port_uses}
    for attempt in filter(None, map(turn.state.attempts.get, list(worker.live))):
        if attempt.port in used and attempt.id not in cmd.holds:
            attempts.release(turn, attempt, cause="retracted")


def _why_not(state: State, cmd: JoinWorker) -> Rejected | None:
    if not cmd.worker or len(cmd.worker) > NAME_CHARS_MAX:
        return Rejected("invalid", msg("a worker id must have 1 to {} characters", NAME_CHARS_MAX))
    if state.version >= Since.BARRED_WORKERS and f"worker/{cmd.worker}" in state.trust.barred:
        return Rejected("barred", msg("this worker's access was revoked"))
    if not 1 <= cmd.slots <= SLOTS_PER_WORKER_MAX:
        return Rejected("invalid", msg("a worker must have 1 to {} slots", SLOTS_PER_WORKER_MAX))
    if cmd.policy is not None and not cmd.policy.is_valid:
        return Rejected("invalid", "the worker's policy has invalid namespaces")
    if any(amount < 0 for amount in cmd.resources.values()):
        return Rejected("invalid", msg("worker resources cannot be negative"))
    if cmd.worker not in state.workers and len(state.workers) >= WORKERS_MAX:
        return Rejected("too_large", msg("the cluster already has {} workers", WORKERS_MAX))
    if not 0 <= cmd.idle_ms <= DURATION_MS_MAX:
        return Rejected("invalid", msg("the idle timeout cannot be negative"))
    if not 0 <= (cmd.lost_after_ms or 0) <= DURATION_MS_MAX:
        return Rejected("invalid", f"lost_after_ms must be between 0 and {DURATION_MS_MAX}")
    return pools.refuses(state, cmd.launch, cmd.worker) if cmd.launch else None


def _keeps(state: State, cmd: JoinWorker, number: AttemptId) -> bool:
    """Return whether a restarted worker still runs the attempt, and its new policy allows that."""
    if number not in cmd.holds:
        return False
    attempt = state.attempts[number]
    run = state.runs[attempt.run]
    job = run.jobs[attempt.job]
    return cmd.policy is None or not cmd.policy.refuses(traits_of(state, run, job))


def _begin_new_life(turn: Turn, worker: Worker, cmd: JoinWorker) -> None:
    for number in list(worker.live):
        attempt = turn.state.attempts[number]
        if _keeps(turn.state, cmd, number):
            attempt.incarnation = cmd.incarnation
        else:
            attempts.release(turn, attempt, cause="lost")
    worker.incarnation = cmd.incarnation
    worker.joined_ms = turn.at.now_ms
    if worker.mode == "draining" and not worker.restart_ms:
        worker.mode = (
            "open"  # it has left, as it was told to; it is here because it was started again
        )
        worker.drain_due_ms = 0


@handles(DisconnectWorker)
def disconnect_worker(state: State, cmd: DisconnectWorker, at: Stamp) -> Outcome:
    """Take the worker offline and give up the attempts that are due. It expires with the last one."""
    worker = _departing(state, cmd)
    if not isinstance(worker, Worker):
        return worker
    turn = Turn(state, at)
    unconfirmed.forget_heard(turn, worker)
    if worker.online:
        worker.online = False
        worker.disconnected_ms = at.now_ms
        worker.restart_ms = max(0, min(cmd.restart_ms, DURATION_MS_MAX))
    running = dict.fromkeys(cmd.running)
    for number in list(worker.live):
        attempt = state.attempts.get(number)
        if attempt is None:
            continue  # it ended as a consequence of an earlier loss
        if number not in running and cmd.restart_ms:
            attempts.release(turn, attempt, cause="retracted")
        elif (due_ms := lost_after.due_ms(state, attempt)) == lost_after.NEVER_MS:
            continue
        elif number not in running or due_ms <= at.now_ms:
            adoption.lose(turn, worker, attempt)
    is_restarting = at.now_ms < worker.disconnected_ms + worker.restart_ms
    if worker.live and not is_restarting and lost_after.are_all_pinned(state, worker):
        worker.expired_ms, worker.restart_ms = worker.expired_ms or at.now_ms, 0
    if worker.live or is_restarting:
        turn.events.append(WorkerChanged(worker.id))
    else:
        _expire(turn, worker, has_left=False)
    return turn.done()


@handles(ExpireWorker)
def expire_worker(state: State, cmd: ExpireWorker, at: Stamp) -> Outcome:
    """The worker is gone: its attempts are lost, and so is the worker itself a day later."""
    worker = _departing(state, cmd)
    if not isinstance(worker, Worker):
        return worker
    turn = Turn(state, at)
    adoption.take(state, worker)
    _expire(turn, worker, has_left=cmd.cause == "left")
    return turn.done()


def _departing(state: State, cmd: DisconnectWorker | ExpireWorker) -> Worker | Outcome:
    """Return the worker that the command applies to, or the outcome if it has no effect."""
    worker = state.workers.get(cmd.worker)
    if worker is None:
        return Rejected("unknown_worker", msg("worker {} not found", cmd.worker))
    if worker.incarnation != cmd.incarnation:
        return Rejected("stale_incarnation", msg("worker {} has restarted", cmd.worker))
    if worker.is_gone:
        return Applied()
    return attempts.why_not_lost(state, worker.live) or worker


def _expire(turn: Turn, worker: Worker, *, has_left: bool) -> None:
    state, at = turn.state, turn.at
    unconfirmed.forget_heard(turn, worker)
    worker.online = False
    worker.expired_ms = at.now_ms
    worker.drain_due_ms = worker.disconnected_ms = worker.restart_ms = 0
    turn.events.append(WorkerExpired(worker.id))
    claims.exited(turn, worker, worker.stopping)
    for number in list(worker.live):
        attempts.release(turn, state.attempts[number], cause="left" if has_left else "lost")
    if has_left:
        unconfirmed.worker_stopped(turn, worker)
        volume_claims.worker_left(turn, worker)
        routes.release(turn, worker.id)
    pools.worker_gone(turn, worker)
    if has_left and worker.ephemeral:
        del state.workers[worker.id]  # it was not to last: nobody waits for its return
        unconfirmed.index(state, worker.id)
        state.certificates.pop(f"worker/{worker.id}", None)
    else:
        timers.set_timer(state, timers.WORKER, worker.id, due_ms=at.now_ms + WORKER_FORGET_MS)


@handles(ConfirmWorkerOff)
def confirm_worker_off(state: State, cmd: ConfirmWorkerOff, at: Stamp) -> Sliced[Outcome]:
    """Record that a worker is off, even if it is no longer listed. Answers its ID."""
    names = {one: holder.name for one, holder in state.route_holders.items()}
    for workers in parts_of(state.workers.values()):
        names |= {row.id: row.name for row in workers}
        yield ()
    found = [WorkerId(cmd.worker)] if cmd.worker in names else []
    for part in parts_of(() if found else names.items()):
        found += [key for key, name in part if name and name == cmd.worker]
        yield ()
    if not found:
        return Rejected("unknown_worker", f"worker {cmd.worker[:200]} not found")
    away = [one for one in found if one not in state.workers or not state.workers[one].online]
    if not away:
        return Rejected("invalid", f"worker {cmd.worker} is online, so it is not off")
    if len(away) > 1:
        return Rejected("invalid", f"several workers have that name; use an ID, such as {away[0]}")
    turn = Turn(state, at)
    if (worker := state.workers.get(away[0])) is not None:
        live = [state.attempts[number] for number in worker.live]
        awaited = [one.id for one in live if is_own_job(state.runs[one.run], one.job)]
        if (refusal := attempts.why_not_lost(state, awaited)) is not None:
            return refusal
        for attempt in filter(None, map(state.attempts.get, awaited)):
            attempts.release(turn, attempt, cause="lost")
        unconfirmed.worker_stopped(turn, worker)
        turn.events.append(WorkerChanged(worker.id))
    _confirm_volumes_off(turn, away[0])
    routes.release(turn, away[0])
    return turn.done(away[0])


@handles(ConfirmExits)
def confirm_exits(state: State, cmd: ConfirmExits, at: Stamp) -> Outcome:
    """Their deploys go on at the leader's next look."""
    turn = Turn(state, at)
    if (worker := state.workers.get(cmd.worker)) is not None:
        unconfirmed.note_exits(turn, worker, cmd.attempts)
        turn.events.append(WorkerChanged(worker.id))
    return turn.done()


# --- whether they take work -------------------------------------------------------------------------


@handles(SetWorkerMode)
def set_worker_mode(state: State, cmd: SetWorkerMode, at: Stamp) -> Outcome:
    """Open, cordon or drain a worker. A drain may have a limit, and a second one may change it."""
    if cmd.mode not in MODES:
        return Rejected(
            "invalid", msg("a worker must be {} or {}", ", ".join(MODES[:-1]), MODES[-1])
        )
    timeout_ms = cmd.timeout_ms
    if timeout_ms is not None and (cmd.mode != "draining" or not 0 <= timeout_ms < DURATION_MS_MAX):
        return Rejected("invalid", msg("a timeout applies only to a drain and cannot be negative"))
    worker = state.workers.get(cmd.worker)
    if worker is None:
        return Rejected("unknown_worker", msg("worker {} not found", cmd.worker))
    if worker.mode == cmd.mode and timeout_ms is None:
        return Applied()
    if cmd.mode == "draining":
        needs_all = timeout_ms == 0 or state.version >= Since.SERVICES_DRAIN_LAST
        moved = worker.live if needs_all else services.of_worker(state, worker)
        refusal = attempts.why_not_lost(state, moved)
        if refusal is not None:
            return refusal
    turn = Turn(state, at)
    worker.mode = cmd.mode
    worker.drain_due_ms = 0
    turn.events.append(WorkerChanged(worker.id))
    if cmd.mode == "draining":
        _drain(turn, worker, timeout_ms=timeout_ms)
    return turn.done()


def _drain(turn: Turn, worker: Worker, *, timeout_ms: int | None) -> None:
    """Move at once what does not end by itself; all else has until the limit, if there is one."""
    if timeout_ms == 0:
        clear_out(turn, worker)
        return
    services.leave_worker(turn, worker)
    if timeout_ms is not None and not worker.is_gone:
        worker.drain_due_ms = turn.at.now_ms + timeout_ms
        timers.set_timer(turn.state, timers.DRAIN, worker.id, due_ms=worker.drain_due_ms)


def clear_out(turn: Turn, worker: Worker) -> None:
    """Take everything from a draining worker: its jobs go elsewhere and spend no retry."""
    worker.drain_due_ms = 0
    for number in list(worker.live):
        attempts.release(turn, turn.state.attempts[number], cause="drained")


@handles(RetireWorker)
def retire_worker(state: State, cmd: RetireWorker, at: Stamp) -> Outcome:
    """Let an ephemeral worker go that has nothing to do: what was true when it was asked may not be now."""
    worker = state.workers.get(cmd.worker)
    if worker is None or worker.incarnation != cmd.incarnation:
        return Rejected("unknown_worker", msg("worker {} does not exist", cmd.worker))
    if not worker.ephemeral:
        return Rejected("permanent", f"worker {cmd.worker} is permanent")
    if worker.live:
        return Rejected("worker_busy", f"worker {cmd.worker} holds {len(worker.live)} attempts")
    if not worker.online or worker.mode == "draining":
        return Applied()
    turn = Turn(state, at)
    worker.mode = "draining"
    turn.events.append(WorkerChanged(worker.id))
    return turn.done()


@handles(ReportBuild)
def report_build(state: State, cmd: ReportBuild, at: Stamp) -> Outcome:
    """Show that an attempt's environment is being built."""
    attempt = state.attempts.get(cmd.attempt)
    if attempt is None or attempt.worker != cmd.worker:
        return Rejected("attempt_not_live")
    turn = Turn(state, at)
    attempt.building = cmd.text[:BUILD_TEXT_CHARS_MAX]
    turn.events.append(ProgressReported(attempt.run, attempt.job))
    return turn.done()


@handles(DescribeWorker)
def describe_worker(state: State, cmd: DescribeWorker, at: Stamp) -> Outcome:
    """Note where a worker's services can be reached, and which version it reads."""
    worker = state.workers.get(cmd.worker)
    if worker is None:
        return Rejected("unknown_worker", msg("worker {} not found", cmd.worker))
    first, last = cmd.ports
    is_valid = 0 < first <= last <= PORT_MAX or (cmd.reads and cmd.ports == (0, 0))
    if not is_valid or max(map(len, (cmd.host, cmd.machine, cmd.found_host))) > HOST_CHARS_MAX:
        return Rejected(
            "invalid",
            msg(
                "ports must be 1 to {}, and host names at most {} characters",
                PORT_MAX,
                HOST_CHARS_MAX,
            ),
        )
    worker.publish_ports = cmd.publish_ports
    described = cmd.host, cmd.machine, cmd.ports, cmd.reads, cmd.found_host
    if (worker.host, worker.machine, worker.ports, worker.reads, worker.found_host) == described:
        return Applied()
    turn = Turn(state, at)
    worker.host, worker.machine, worker.ports, worker.reads, worker.found_host = described
    turn.events.append(WorkerChanged(worker.id))
    return turn.done()


# --- The volumes of a joining worker: no job may continue in a superseded folder ------------------
# A restored cluster has the volumes of its backup. Only the workers know what has happened to them since.


def _why_volumes_wait(state: State, cmd: JoinWorker) -> Rejected | None:
    """Return why the join must wait: a writer that it may stop is in a run that is being changed."""
    writers = filter(None, (writer_of(state, state.volumes[key]) for key in _keys(state, cmd)))
    return attempts.why_not_lost(state, (*_ended(state, cmd), *(one.id for one in writers)))


def _reconcile_volumes(turn: Turn, worker: Worker, cmd: JoinWorker) -> None:
    """Record its folders, and stop the writers that a user must decide about first."""
    state = turn.state
    for number in list(_ended(state, cmd)):
        # Sent again, it would skip the wait for the workers that may have a newer folder.
        if number in state.attempts:
            attempts.release(turn, state.attempts[number], cause=STOPPED)
    for attempt in _of_backup(state, worker):
        # It has run ever since, so only a user who allowed two writers can have started another.
        run = state.runs[attempt.run]
        for key in keys_of(run, run.jobs[attempt.job]):
            folders.clear(state, key)
    worker.is_awaited = False
    unconfirmed.index(state, worker.id)
    if cmd.folders is None or worker.ephemeral:
        return
    folders.take_inventory(turn, worker, cmd.folders)
    for key in _keys(state, cmd):
        volume = state.volumes[key]
        own = volume.folder if home_of(volume) == worker.id else None
        replaced_ms = cmd.replaced.get(own.name, 0) if own else 0
        is_replaced = replaced_ms > volume.used_ms  # adopting it again counts as a use
        is_stale = _note_used_again(turn, key, cmd) or is_replaced or folders.has_newer(state, key)
        if is_stale and (writer := writer_of(state, volume)):
            attempts.release(turn, writer, cause=STOPPED)
        if is_replaced:
            untie(turn, key)
            folders.kept_of(state, key)[-1].needs_decision = True
            turn.events.append(VolumeChanged(key))


def _confirm_volumes_off(turn: Turn, worker: WorkerId) -> None:
    """Stop volumes from waiting for the report of a worker that a user has confirmed to be off."""
    state = turn.state
    if any(one.id == worker for one in folders.awaited_workers(state)):
        turn.events.extend(WorkerChanged(one.id) for one in state.workers.values() if one.online)
    if worker in state.workers:
        state.workers[worker].is_awaited = False
        unconfirmed.index(state, worker)


def _note_used_again(turn: Turn, key: str, cmd: JoinWorker) -> bool:
    """Flag replaced folders that were adopted later (the worker negates their time); True if any."""
    found = [
        one
        for one in folders.listed(turn.state, key)
        if one.folder.worker == cmd.worker
        and -cmd.replaced.get(one.folder.name, 0) >= one.since_ms > 0
    ]
    for one in found:
        one.needs_decision, one.is_idle, one.allows_two_writers = True, False, False
        turn.events.append(VolumeChanged(key))
    return bool(found)


def _keys(state: State, cmd: JoinWorker) -> list[str]:
    """Return the volumes of which the worker has a folder."""
    origins = filter(None, map(folders.origin_of, cmd.folders or ()))
    keys = dict.fromkeys(qualified(one.namespace, one.volume) for one in origins)
    return [key for key in keys if key in state.volumes]


def _ended(state: State, cmd: JoinWorker) -> Iterator[AttemptId]:
    """Return the writers that the backup shows on the worker, and that it no longer has."""
    worker = state.workers.get(cmd.worker)
    writers = () if worker is None else _of_backup(state, worker)
    return (one.id for one in writers if one.id not in cmd.holds)


def _of_backup(state: State, worker: Worker) -> Iterator[Attempt]:
    """Return the worker's live writers from before the cluster was restored."""
    for number in worker.live if state.version >= Since.KEPT_FOLDERS else ():
        attempt = state.attempts[number]
        job = state.runs[attempt.run].jobs[attempt.job]
        if job.features & Feature.VOLUME and state.next_attempt - number >= MARGIN:
            yield attempt
