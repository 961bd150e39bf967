"""What people see of volumes, and what is always true of them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from titan.api.backups import VolumeGap
from titan.api.volumes import FolderView, ListVolumes, VolumeView
from titan.fsm.state.model import State
from titan.fsm.state.volumes import UNKNOWN, Volume
from titan.fsm.volumes import folders
from titan.fsm.volumes.placement import (
    home_of,
    is_missing,
    of_folders,
    of_restore,
    unknown_words,
    unreachable_writer,
    way_out,
    writer_of,
)
from titan.ids import JobId, RunId
from titan.spec.namespaces import MARK, namespace_of, plain, qualified

STATES: Final = (
    "available",
    "in_use",
    "snapshotting",
    "unavailable",
    "missing",
    "pending",
    "undecided",
)
_ABSENT: Final = Volume(created_ms=0)  # stands for a volume of which only folders are known


def list_volumes(state: State, query: ListVolumes) -> list[VolumeView]:
    """Answers `ListVolumes`."""
    keys = [qualified(state.namespace, query.name)] if query.name else all_keys(state)
    return [_view(state, key) for key in keys if key in state.volumes or folders.listed(state, key)]


def all_keys(state: State) -> list[str]:
    """The qualified names of the volumes, and of those that have only other folders."""
    own = (key if key[0] == MARK else qualified(state.namespace, key) for key in state.volumes)
    return sorted(dict.fromkeys((*own, *state.kept_folders)))


def state_of(state: State, key: str) -> str:
    """One word: see `VolumeView`."""
    volume = state.volumes.get(key) or _ABSENT
    is_undecided = any(one.needs_decision for one in folders.kept_of(state, key))
    if is_undecided and writer_of(state, volume) is None:
        return "undecided"
    if not volume.is_placed:
        return "pending"
    worker = state.workers.get(home_of(volume))
    if worker is None or not worker.online:
        return "unavailable"
    if is_missing(state, volume):
        return "missing"
    if writer_of(state, volume) is not None or volume.writer in worker.stopping:
        return "in_use"
    return "snapshotting" if volume.is_snapshot_due else "available"


class Problem(NamedTuple):
    """What needs attention about a volume. `since_ms` is 0 if unknown."""

    text: str
    since_ms: int = 0
    verb: str = "get"  # of `titan volumes`, to see more


def problem_of(state: State, key: str) -> Problem | None:
    """The most urgent one."""
    volume, kept = state.volumes.get(key) or _ABSENT, folders.kept_of(state, key)
    if (found := of_folders(state, key)) and found.remedy:
        since_ms = max(one.since_ms for one in kept)
        return Problem(f"its jobs wait: {found.why}; they need {found.remedy}", since_ms, "folders")
    worker, which = state.workers.get(home_of(volume)), f"worker {volume.worker_name}"
    is_needed = volume.schedule is not None or writer_of(state, volume) is not None
    if volume.is_placed and is_needed and (worker is None or worker.is_overdue):
        since_ms = (worker.disconnected_ms or worker.expired_ms) if worker else 0
        return Problem(f"{which} is offline; reconnect it, or {way_out(state, key)}", since_ms)
    if is_missing(state, volume):
        return Problem(f"its folder is missing on {which}; put it back, or {way_out(state, key)}")
    if key in state.volumes and (found := of_restore(state, key)) and found.remedy:
        return Problem(f"its jobs wait: {found.why}; they need {found.remedy}")
    if volume.schedule is not None and volume.snapshot_error:
        return Problem(f"its last snapshot failed: {volume.snapshot_error}", verb="snapshots")
    if text := unknown_words(kept):
        since_ms = min(one.since_ms for one in kept if one.state == UNKNOWN)
        return Problem(f"{text}; adopt or delete it", since_ms, "folders")
    return None


def backup_gaps(state: State) -> list[VolumeGap]:
    """The volumes whose current data is in no snapshot, and so in no backup of this state."""
    gaps = []
    for key in all_keys(state):
        volume = state.volumes.get(key) or _ABSENT
        snapshot_ms = volume.snapshots[-1].created_ms if volume.snapshots else 0
        is_newer = volume.is_placed and volume.used_ms >= snapshot_ms
        if is_newer or any(one.needs_decision for one in folders.kept_of(state, key)):
            gap = VolumeGap(namespace=namespace_of(key), name=plain(key), snapshot_ms=snapshot_ms)
            gaps.append(gap)
    return sorted(gaps, key=lambda one: one.snapshot_ms)


def _folder_views(state: State, key: str, volume: Volume) -> Iterator[FolderView]:
    kept = {one.folder: one for one in folders.listed(state, key)}
    for name, folder in folders.by_id(state, key).items():
        one, origin = kept.get(folder), folders.origin_of(folder.name)
        yield FolderView(
            name=name,
            state=one.state if one else "current",
            worker=folder.worker,
            worker_name=one.worker_name if one else volume.worker_name,
            created_ms=origin.created_ms if origin else 0,
            since_ms=one.since_ms if one else 0,
        )


def _view(state: State, key: str) -> VolumeView:
    volume, problem = state.volumes.get(key) or _ABSENT, problem_of(state, key)
    writer = writer_of(state, volume)
    return VolumeView(
        name=plain(key),
        state=state_of(state, key),
        worker=home_of(volume),
        worker_name=volume.worker_name if volume.is_placed else "",
        run=writer.run if writer else RunId(""),
        job=writer.job if writer else JobId(""),
        created_ms=volume.created_ms,
        used_ms=volume.used_ms,
        snapshots=volume.snapshots,
        pending_snapshot=volume.last_snapshot if volume.is_snapshot_due else 0,
        snapshot_error=volume.snapshot_error,
        restores=volume.restores,
        folders=tuple(_folder_views(state, key, volume)),
        schedule=volume.schedule,
        problem=problem.text if problem else "",
        unreachable_writer=unreachable_writer(state, key),
    )
