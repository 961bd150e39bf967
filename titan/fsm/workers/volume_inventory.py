"""Reconciles volumes when a worker joins, so that no job continues in a superseded folder.

A restored cluster has the volumes of its backup. Only the workers know what has happened to them since.
"""

from __future__ import annotations

from collections.abc import Iterator

from titan.api.workers import JoinWorker
from titan.fsm.backups.restore_counters import MARGIN
from titan.fsm.jobs import attempts
from titan.fsm.kernel.events import VolumeChanged, WorkerChanged
from titan.fsm.kernel.handlers import Turn
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Attempt, State, Worker
from titan.fsm.volumes import folders
from titan.fsm.volumes.placement import STOPPED, home_of, keys_of, writer_of
from titan.fsm.workers.volumes import untie
from titan.ids import AttemptId, WorkerId
from titan.spec.namespaces import qualified
from titan.spec.version_gates import Since


def why_not_yet(state: State, cmd: JoinWorker) -> Rejected | None:
    """Return why the join must wait: a writer that it may stop is in a run that is being changed."""
    writers = filter(None, (writer_of(state, state.volumes[key]) for key in _keys(state, cmd)))
    return attempts.why_not_lost(state, (*_ended(state, cmd), *(one.id for one in writers)))


def worker_joined(turn: Turn, worker: Worker, cmd: JoinWorker) -> None:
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


def worker_is_off(turn: Turn, worker: WorkerId) -> None:
    """Stop volumes from waiting for the report of a worker that a user has confirmed to be off."""
    state = turn.state
    if any(one.id == worker for one in folders.awaited_workers(state)):
        turn.events.extend(WorkerChanged(one.id) for one in state.workers.values() if one.online)
    if worker in state.workers:
        state.workers[worker].is_awaited = False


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
