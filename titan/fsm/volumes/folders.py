"""The folders of a volume beside its current one, and whether a process may still write to them.

Titan removes a folder that a job may have written to only when a user deletes it. A volume gets a writer in
another folder only when the old folder's worker has reported that no process is left there, or a user has
accepted the risk. Time proves nothing: a worker that is cut off keeps its services running.

After a cluster restore, any worker may have a writer that the backup lacks, whatever state the backup shows
the volume in. So the same holds for every worker that has not reported since.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from titan.fsm.backups.restore_counters import MARGIN
from titan.fsm.kernel.events import VolumeChanged
from titan.fsm.kernel.handlers import Turn
from titan.fsm.namespaces.generations import generation_of
from titan.fsm.replicas.routes import ANY_PORT
from titan.fsm.state.model import State, Worker
from titan.fsm.state.volumes import DELETED, REPLACED, UNKNOWN, Folder, KeptFolder, Volume
from titan.ids import WorkerId
from titan.limits import VOLUME_FOLDERS_MAX, VOLUMES_MAX
from titan.spec.namespaces import qualified
from titan.spec.version_gates import Since

# A further number is of an attempt that wrote beside that folder instead of into it.
_NAME: Final = re.compile(
    r"([a-z0-9_-]{1,63})\.([a-z0-9_-]{1,63})\.([0-9]{1,15})-([0-9]{1,18})(-[0-9]{1,18})?"
)


class Origin(NamedTuple):
    """What the name of a folder tells."""

    namespace: str
    volume: str
    created_ms: int
    attempt: int
    beside: str = ""  # the further number, with its hyphen

    @property
    def folder(self) -> str:
        """The name."""
        return f"{self.namespace}.{self.volume}.{self.created_ms}-{self.attempt}{self.beside}"


def origin_of(name: str) -> Origin | None:
    """None if Titan did not choose the name."""
    found = _NAME.fullmatch(name)
    return (
        Origin(found[1], found[2], int(found[3]), int(found[4]), found[5] or "") if found else None
    )


def kept_of(state: State, key: str) -> list[KeptFolder]:
    """Oldest first, with deleted ones whose writer may still be running."""
    return state.kept_folders.get(key, [])


def listed(state: State, key: str) -> list[KeptFolder]:
    """Those that users can adopt or delete."""
    return [one for one in kept_of(state, key) if one.state != DELETED]


def by_id(state: State, key: str) -> dict[str, Folder]:
    """The current folder and the listed ones. A name that several workers have gets the worker's ID."""
    volume = state.volumes.get(key)
    found = [volume.folder] if volume and volume.is_placed and volume.folder else []
    found += [one.folder for one in listed(state, key)]
    names = [one.name for one in found]
    return {
        one.name if names.count(one.name) == 1 else f"{one.name}@{one.worker}": one for one in found
    }


def online_worker(state: State, folder: Folder) -> Worker | None:
    """The folder's worker, unless it is offline."""
    worker = state.workers.get(folder.worker)
    return worker if worker is not None and worker.online else None


def holds_back(state: State, kept: KeptFolder) -> bool:
    """Whether the volume's next writer must wait for the end of this folder's last one."""
    if kept.is_idle:
        return False
    worker = online_worker(state, kept.folder)
    return not kept.allows_two_writers if worker is None else worker.reports_folders


def has_newer(state: State, key: str) -> bool:
    """Whether a folder that was created after the volume's own waits for a decision."""
    volume = state.volumes.get(key)
    own = origin_of(volume.folder.name) if volume and volume.folder else None
    others = (origin_of(one.folder.name) for one in kept_of(state, key) if one.needs_decision)
    return own is not None and any(one and one.created_ms > own.created_ms for one in others)


class Awaited(NamedTuple):
    """A worker of the backup that has neither reported its folders nor been confirmed off."""

    id: WorkerId
    name: str
    online: bool  # for a few seconds, until it reports or is missed


def awaited_workers(state: State) -> Iterator[Awaited]:
    """Those that may have volumes of which a restored cluster does not know."""
    if state.restored is None:
        return
    for one in state.workers.values():
        if one.is_awaited:
            yield Awaited(one.id, one.name or one.id, one.online)
    for worker, holder in state.route_holders.items():  # these records outlast the workers' own
        if worker not in state.workers and any(one.port == ANY_PORT for one in holder.stale):
            yield Awaited(worker, holder.name, online=False)


def awaited_for(state: State, key: str) -> list[Awaited]:
    """The workers that the volume's next writer must wait for."""
    is_cleared = state.restored is not None and key in state.restored.cleared_volumes
    return [one for one in awaited_workers(state) if one.online or not is_cleared]


# --- changes --------------------------------------------------------------------------------------


def clear(state: State, key: str) -> None:
    """If an awaited worker has a writer of the volume, a user has accepted that risk."""
    restored = state.restored
    if restored is not None and key not in restored.cleared_volumes and awaited_for(state, key):
        cleared = (*restored.cleared_volumes, key)[-VOLUMES_MAX:]
        state.restored = replace(restored, cleared_volumes=cleared)


def keep(state: State, key: str, kept: KeptFolder) -> None:
    """Add a folder."""
    state.kept_folders[key] = [*kept_of(state, key), kept]


def forget(state: State, key: str, folder: Folder | None) -> None:
    """Drop the record of a folder, if there is one."""
    if rest := [one for one in kept_of(state, key) if one.folder != folder]:
        state.kept_folders[key] = rest
    else:
        state.kept_folders.pop(key, None)


def discard(state: State, folder: Folder | None) -> None:
    """Have the worker remove a folder. Workers remove no other, whatever the state lacks."""
    if folder is not None and (worker := state.workers.get(folder.worker)) is not None:
        worker.discarded = (*worker.discarded, folder.name)


def delete(state: State, key: str, kept: KeptFolder) -> None:
    """Remove a kept folder. Its record stays for as long as its writer matters."""
    if kept.state != DELETED:
        discard(state, kept.folder)
    kept.state, kept.needs_decision = DELETED, False
    if not holds_back(state, kept):
        forget(state, key, kept.folder)


def note_idle(turn: Turn, key: str, kept: KeptFolder) -> None:
    """No process is left in the folder."""
    kept.is_idle = True
    if kept.state == DELETED:
        forget(turn.state, key, kept.folder)
    turn.events.append(VolumeChanged(key))


def discard_unfinished(state: State, volume: Volume) -> None:
    """Remove the folder of a volume that is not placed, if no job can have written to it."""
    if _is_unwritten(state, volume):
        discard(state, volume.folder)


def _is_unwritten(state: State, volume: Volume) -> bool:
    """What a backup shows as unfinished may have been finished and used after the backup."""
    if state.version < Since.KEPT_FOLDERS:
        return True
    origin = origin_of(volume.folder.name) if volume.folder else None
    return origin is not None and state.next_attempt - origin.attempt < MARGIN


def set_aside(turn: Turn, key: str, volume: Volume) -> None:
    """Untie a volume from its folder, which is kept."""
    state = turn.state
    keep_replaced(turn, key, volume)
    if not volume.is_placed:
        discard_unfinished(state, volume)
    elif volume.folder is not None:
        worker = online_worker(state, volume.folder)
        kept = KeptFolder(
            folder=volume.folder,
            worker_name=volume.worker_name,
            state=REPLACED,
            since_ms=turn.at.now_ms,
            writer=volume.writer,
            # An older worker stops the writer, but cannot report that.
            is_idle=volume.is_idle or (worker is not None and not worker.reports_folders),
        )
        keep(state, key, kept)
    volume.folder, volume.is_idle = None, False


def keep_replaced(turn: Turn, key: str, volume: Volume) -> None:
    """Keep the old folder of a restore that began before version 8."""
    if (folder := volume.replaced) is not None:
        worker = turn.state.workers.get(folder.worker)
        name = (worker.name if worker else "") or folder.worker
        kept = KeptFolder(folder=folder, worker_name=name, state=REPLACED, since_ms=turn.at.now_ms)
        keep(turn.state, key, kept)
        volume.replaced = None


def take_inventory(turn: Turn, worker: Worker, names: tuple[str, ...]) -> None:
    """A worker has these folders. List the unknown ones, and forget kept ones that are gone."""
    state, on_disk = turn.state, dict.fromkeys(names)
    for key, kept in list(state.kept_folders.items()):
        for one in kept:
            if one.folder.worker == worker.id and one.folder.name not in on_disk and one.is_idle:
                forget(state, key, one.folder)
                turn.events.append(VolumeChanged(key))
    note_found(turn, worker, on_disk)


def note_found(turn: Turn, worker: Worker, names: Iterable[str]) -> None:
    """List those of a worker's folders that are unknown."""
    state, discarded = turn.state, dict.fromkeys(worker.discarded)
    for name in names:
        origin = origin_of(name)
        if origin is None or name in discarded:
            continue
        if origin.created_ms < generation_of(state, origin.namespace):
            continue  # of a deleted namespace: it stays on the disk, but nobody can adopt it
        if worker.policy is None or worker.policy.serves(origin.namespace):
            _note(turn, worker, Folder(worker=worker.id, name=name), origin=origin)


def _note(turn: Turn, worker: Worker, folder: Folder, *, origin: Origin) -> None:
    state, key = turn.state, qualified(origin.namespace, origin.volume)
    volume, kept = state.volumes.get(key), kept_of(state, key)
    if len(kept) >= VOLUME_FOLDERS_MAX or any(one.folder == folder for one in kept):
        return
    if volume is not None and (
        folder == volume.replaced
        or (folder == volume.folder and (volume.is_placed or _is_unwritten(state, volume)))
    ):
        return
    is_leftover = _is_leftover(origin, volume)
    found = KeptFolder(
        folder=folder,
        worker_name=worker.name or worker.id,
        state=REPLACED if is_leftover and origin.beside else UNKNOWN,
        since_ms=turn.at.now_ms,
        is_idle=is_leftover,
        needs_decision=not is_leftover,
    )
    keep(state, key, found)
    turn.events.append(VolumeChanged(key))


def _is_leftover(origin: Origin, volume: Volume | None) -> bool:
    """Whether the cluster knew of that folder when it created the current one, so that a user chose."""
    own = origin_of(volume.folder.name) if volume and volume.is_placed and volume.folder else None
    return (
        own is not None
        and origin.created_ms <= own.created_ms
        and 0 <= own.attempt - origin.attempt < MARGIN
    )
