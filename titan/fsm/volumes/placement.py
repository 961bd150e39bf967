"""Where a job with persistent volumes may run, and what it waits for. Pure questions."""

from __future__ import annotations

from typing import Final, NamedTuple

from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.rules.worker_policies import accepts
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Attempt, Job, Run, State, Worker
from titan.fsm.state.volumes import UNKNOWN, KeptFolder, Volume
from titan.fsm.volumes import folders
from titan.ids import WorkerId
from titan.limits import VOLUMES_MAX
from titan.spec.namespaces import plain, qualified
from titan.spec.version_gates import Since
from titan.spec.volumes import persistent

STOPPED: Final = "volume"  # the cause of an attempt that made way for a snapshot or a restore
_RISK: Final = "--allow-two-writers"


class Obstacle(NamedTuple):
    """The volume that a job waits for, why, and what would end the wait."""

    name: str
    why: str
    remedy: str = ""
    is_in_use: bool = False

    @property
    def ends_by_itself(self) -> bool:
        """Whether nobody has to act."""
        return not self.remedy or self.is_in_use


def keys_of(run: Run, job: Job) -> list[str]:
    """The qualified names of the job's persistent volumes."""
    return [qualified(run.namespace, name) for name in persistent(decode_spec(job))]


def writer_of(state: State, volume: Volume) -> Attempt | None:
    """The live attempt that holds the volume."""
    return state.attempts.get(volume.writer)


def home_of(volume: Volume | None) -> WorkerId:
    """The worker that has the volume's content; "" while any worker may get it."""
    is_placed = volume is not None and volume.is_placed
    return volume.folder.worker if is_placed and volume and volume.folder else WorkerId("")


def worker_for(state: State, run: Run, job: Job) -> WorkerId:
    """The only worker that can run the job, or ""."""
    homes = (home_of(state.volumes.get(key)) for key in keys_of(run, job))
    return next(filter(None, homes), WorkerId(""))


def may_host(worker: Worker) -> bool:
    """Whether new volumes may go there. An ephemeral worker would take them with it."""
    return worker.has_volumes and not worker.ephemeral


def is_missing(state: State, volume: Volume) -> bool:
    """A restarted worker looks again: its disk may have been mounted meanwhile."""
    worker = state.workers.get(home_of(volume))
    return worker is not None and worker.incarnation == volume.missing_in


def obstacle(state: State, run: Run, job: Job) -> Obstacle | None:
    """What keeps the job from its volumes, apart from room on their worker."""
    keys = keys_of(run, job)
    for key in keys if state.kept_folders else ():
        if found := of_folders(state, key):
            return found
    known = {plain(key): state.volumes[key] for key in keys if key in state.volumes}
    placed = {name: volume for name, volume in known.items() if volume.is_placed}
    first = next(iter(placed), "")
    for name, volume in placed.items():
        if home_of(volume) != home_of(placed[first]):
            remedy = f"titan volumes snapshot {name}, then titan volumes restore {name} --yes"
            return Obstacle(name, f"it is on another worker than volume '{first}'", remedy)
        if found := _of_worker(state, run, job, name=name, volume=volume):
            return found
    for name, volume in known.items():
        if (writer := writer_of(state, volume)) is not None:
            holder = f"'{writer.job}' of run {writer.run}"
            return Obstacle(
                name, f"{holder} is using it", f"completion of {holder}", is_in_use=True
            )
        if volume.is_snapshot_due:
            return Obstacle(name, f"snapshot {volume.last_snapshot} is being taken")
    new = [plain(key) for key in keys if key not in state.volumes]
    if new and len(state.volumes) + len(new) > VOLUMES_MAX:
        return Obstacle(new[0], f"there are {VOLUMES_MAX} volumes already", "titan volumes delete")
    for key in keys:
        if found := of_restore(state, key):
            return found
    if not placed and not any(one.online and may_host(one) for one in state.workers.values()):
        why = "no worker that can hold it is online; ephemeral and outdated workers cannot"
        return Obstacle(plain(keys[0]), why, "a permanent worker")
    return None


def of_restore(state: State, key: str) -> Obstacle | None:
    """The workers that may have got the volume after the backup that the cluster was restored from."""
    awaited = sorted(folders.awaited_for(state, key), key=lambda one: one.online)
    if not awaited:
        return None
    first, name = awaited[0], plain(key)
    more = f" (nor have {len(awaited) - 1} more)" if len(awaited) > 1 else ""
    which = f"worker {first.name}"
    why = f"{which} may have it, and has not connected since the cluster was restored{more}"
    if first.online:
        return Obstacle(name, why)
    is_known = key in state.volumes
    choice = _repeated(state, key) if is_known else f"titan volumes adopt {name} --empty --yes"
    remedy = (
        f"reconnecting {which}, or if that machine is off, `titan workers confirm-off {first.id}`,"
        f" or for this volume alone, `{choice} {_RISK}`"
    )
    return Obstacle(name, why, remedy)


def of_folders(state: State, key: str) -> Obstacle | None:
    """What the volume's other folders keep its jobs waiting for."""
    name, kept = plain(key), folders.kept_of(state, key)
    adopt = f"`titan volumes adopt {name} FOLDER`; see `titan volumes folders {name}`"
    if why := unknown_words([one for one in kept if one.needs_decision]):
        return Obstacle(name, f"{why}, which may hold its data", adopt)
    is_tied = key in state.volumes and state.volumes[key].folder is not None
    for one in kept:
        if one.needs_decision and is_tied:
            why = f"its folder {one.folder.name} on worker {one.worker_name} may be newer"
            return Obstacle(name, why, adopt)
        if one.needs_decision:
            why = f"its folder on worker {one.worker_name} was replaced after the backup"
            return Obstacle(name, why, f"starting the worker that has the newer one, then {adopt}")
    for one in kept:
        if not folders.holds_back(state, one):
            continue
        which = f"worker {one.worker_name}"
        if folders.online_worker(state, one.folder):
            return Obstacle(name, f"its previous writer on {which} has not exited yet")
        why = f"its previous writer may still be running on {which}, which is offline"
        remedy = (
            f"reconnecting {which}, or if that machine is off, `{_repeated(state, key)} {_RISK}`"
        )
        return Obstacle(name, why, remedy)
    return None


def unknown_words(kept: list[KeptFolder]) -> str:
    """Names the unknown folder among these that was created last; "" if there is none."""
    found = [(folders.origin_of(one.folder.name), one) for one in kept if one.state == UNKNOWN]
    found.sort(key=lambda pair: (pair[0].attempt, pair[0].created_ms) if pair[0] else (0, 0))
    if not found:
        return ""
    newest = found[-1][1]
    more = f" (created last of {len(found)} unknown folders)" if len(found) > 1 else ""
    return f"worker {newest.worker_name} has the unknown folder {newest.folder.name}{more}"


def _repeated(state: State, key: str) -> str:
    """The command that repeats the choice which has set a folder aside."""
    name, volume = plain(key), state.volumes.get(key)
    if volume is None:
        return f"titan volumes delete {name} --yes"
    if volume.restores:
        return f"titan volumes restore {name} --snapshot {volume.restores} --yes"
    current = next(iter(folders.by_id(state, key))) if volume.is_placed else "--empty"
    return f"titan volumes adopt {name} {current} --yes"


def unreachable_writer(state: State, key: str, *, but: KeptFolder | None = None) -> str:
    """The name of an offline worker on which a writer of the volume may still be running, or ""."""
    volume = state.volumes.get(key)
    if state.version < Since.KEPT_FOLDERS:
        return ""
    is_open = volume is not None and volume.is_placed and not volume.is_idle
    if is_open and volume and volume.folder and not folders.online_worker(state, volume.folder):
        return volume.worker_name
    for one in folders.kept_of(state, key):
        is_offline = folders.online_worker(state, one.folder) is None
        if is_offline and one is not but and folders.holds_back(state, one):
            return one.worker_name
    return ""


def way_out(state: State, key: str) -> str:
    """How to go on without the volume's folder."""
    name, flags = plain(key), "--yes"
    if unreachable_writer(state, key):
        flags += f" {_RISK}"
    if state.volumes[key].snapshots:
        way = f"`titan volumes restore {name} {flags}` to continue from its latest snapshot"
    else:
        way = f"`titan volumes delete {name} {flags}` to start with an empty volume"
    return f"if that machine is off, {way}" if _RISK in flags else way


def is_pinned(state: State, attempt: Attempt) -> bool:
    """Whether it is a service that no other worker can run until a user replaces its volume."""
    run = state.runs[attempt.run]
    job = run.jobs[attempt.job]
    return (
        state.version >= Since.KEPT_FOLDERS
        and bool(job.features & Feature.VOLUME)
        and job.id in run.services
        and bool(worker_for(state, run, job))
    )


def is_cut_off_from(state: State, writer: Job, run: Run, job: Job) -> bool:
    """Whether a service is running on an offline worker that `job` needs for its volumes. Stopping the
    service would only unroute it."""
    attempt = state.attempts.get(writer.live)
    if attempt is None or state.workers[attempt.worker].online or not is_pinned(state, attempt):
        return False
    return worker_for(state, run, job) == attempt.worker


def _of_worker(state: State, run: Run, job: Job, *, name: str, volume: Volume) -> Obstacle | None:
    worker = state.workers.get(home_of(volume))
    which = f"worker {volume.worker_name} ({home_of(volume)})"
    otherwise = way_out(state, qualified(run.namespace, name))
    if worker is None or not worker.online:
        remedy = f"starting that worker with its data directory, or {otherwise}"
        return Obstacle(name, f"it is on {which}, which is offline", remedy)
    if is_missing(state, volume):
        remedy = f"putting the folder back and restarting the worker, or {otherwise}"
        return Obstacle(name, f"its folder is missing on {which}", remedy)
    if worker.mode != "open":
        return Obstacle(name, f"it is on {which}, which is {worker.mode}", f"opening {which}")
    if not worker.has_volumes:
        return Obstacle(name, f"it is on {which}, which is outdated", f"upgrading {which}")
    if not accepts(state, worker, run, job) or not _could_run(worker, job):
        remedy = f"other requirements, or moving it: titan volumes snapshot {name}, then restore"
        return Obstacle(name, f"it is on {which}, which cannot run this job", remedy)
    return None


def _could_run(worker: Worker, job: Job) -> bool:
    totals = {**worker.resources, "slots": worker.slots}
    return all(tag in worker.capabilities for tag in job.demand.requirement) and all(
        amount <= totals.get(name, 0) for name, amount in job.demand.resources
    )


def words(found: Obstacle) -> str:
    """The reason of a job that waits for this."""
    return f"waiting for volume '{found.name}': {found.why}"


def why_not(state: State, run: Run, job: Job, worker: Worker) -> Rejected | None:
    """Why the job cannot be assigned to this worker."""
    if found := obstacle(state, run, job):
        return Rejected("volume_unavailable", words(found))
    home = worker_for(state, run, job)
    if worker.id != home if home else not may_host(worker):
        return Rejected("not_capable", f"worker {worker.id} cannot have the volumes of '{job.id}'")
    return None
