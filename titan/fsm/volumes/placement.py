"""Where a job with persistent volumes may run, and what it waits for. Pure questions."""

from __future__ import annotations

from typing import NamedTuple

from titan.fsm.jobs.retry_policy import decode_spec
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.state.model import Attempt, Job, Run, State, Worker
from titan.fsm.state.volumes import Volume
from titan.fsm.workers.policies import accepts
from titan.ids import WorkerId
from titan.limits import VOLUMES_MAX
from titan.spec.namespaces import plain, qualified
from titan.spec.volumes import persistent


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
    known = {plain(key): state.volumes[key] for key in keys if key in state.volumes}
    placed = {name: volume for name, volume in known.items() if volume.is_placed}
    first = next(iter(placed), "")
    for name, volume in placed.items():
        if home_of(volume) != home_of(placed[first]):
            remedy = f"titan volumes snapshot {name}, then titan volumes restore {name}"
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
    if not placed and not any(one.online and may_host(one) for one in state.workers.values()):
        why = "no worker that can hold it is online; ephemeral and outdated workers cannot"
        return Obstacle(plain(keys[0]), why, "a permanent worker")
    return None


def _of_worker(state: State, run: Run, job: Job, *, name: str, volume: Volume) -> Obstacle | None:
    worker = state.workers.get(home_of(volume))
    which = f"worker {volume.worker_name} ({home_of(volume)})"
    if volume.snapshots:
        otherwise = f"`titan volumes restore {name}` to continue from its latest snapshot"
    else:
        otherwise = f"`titan volumes delete {name}` to start with an empty volume"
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
    if not accepts(worker, run, job) or not _could_run(worker, job):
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
