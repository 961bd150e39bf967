"""Builds the orders that workers get about their volumes."""

from __future__ import annotations

from collections.abc import Iterator

from titan.fsm.state.model import Job, Run, State, Worker
from titan.fsm.state.volumes import REPLACED
from titan.fsm.volumes.placement import home_of, keys_of, writer_of
from titan.ids import Digest
from titan.spec.namespaces import plain
from titan.spec.version_gates import Since
from titan.wire.messages.volumes import IdleCheck, SnapshotOrder, VolumeFolder, VolumeTasks


def folders_for(state: State, run: Run, job: Job, *, attempt: int) -> tuple[VolumeFolder, ...]:
    """Return the volumes that the attempt holds. A reconstruction of a job holds none."""
    found = []
    for key in keys_of(run, job):
        volume = state.volumes.get(key)
        if volume is not None and volume.folder is not None and volume.writer == attempt:
            sources = (one.digest for one in volume.snapshots if one.number == volume.restores)
            found.append(
                VolumeFolder(
                    name=plain(key),
                    folder=volume.folder.name,
                    is_new=not volume.is_placed,
                    snapshot=next(sources, Digest("")),
                )
            )
    return tuple(found)


def tasks_for(state: State, worker: Worker) -> VolumeTasks | None:
    """Return what the worker has to do with its volumes now, if anything."""
    snapshots = tuple(
        SnapshotOrder(key=key, folder=volume.folder.name, number=volume.last_snapshot)
        for key, volume in state.volumes.items()
        if volume.is_snapshot_due and volume.folder is not None
        if home_of(volume) == worker.id and writer_of(state, volume) is None
    )
    checks = tuple(_checks(state, worker))
    replaced = {
        one.folder.name: one.since_ms
        for kept in state.kept_folders.values()
        for one in kept
        if one.state == REPLACED and one.folder.worker == worker.id and worker.reports_folders
    }
    tasks = VolumeTasks(
        snapshots=snapshots, discarded=worker.discarded, checks=checks, replaced=replaced
    )
    return tasks if worker.has_volumes and tasks != VolumeTasks() else None


def _checks(state: State, worker: Worker) -> Iterator[IdleCheck]:
    if state.version < Since.KEPT_FOLDERS or not worker.reports_folders:
        return
    for key, volume in state.volumes.items():
        is_ours = not volume.is_idle and home_of(volume) == worker.id
        if is_ours and volume.folder and writer_of(state, volume) is None:
            yield IdleCheck(key=key, folder=volume.folder.name, writer=volume.writer)
    for key, kept in state.kept_folders.items():
        for one in kept:
            if not one.is_idle and one.folder.worker == worker.id:
                yield IdleCheck(key=key, folder=one.folder.name, writer=one.writer)
