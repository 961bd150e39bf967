"""Random logs in which jobs and services compete for volumes while workers come and go."""

from __future__ import annotations

from random import Random as Dice

from msgspec.structs import replace

from tests.fsm import logs
from titan.api.base import Command
from titan.api.commands import VERSION, Entry
from titan.api.runs import SubmitRun
from titan.api.volumes import (
    AdoptFolder,
    AdvanceSnapshots,
    DeleteFolder,
    DeleteVolume,
    FinishSnapshot,
    ForgetFolders,
    ReportIdleFolder,
    ReportVolumes,
    RestoreVolume,
    ScheduleSnapshots,
    SnapshotVolume,
    UnscheduleSnapshots,
)
from titan.api.workers import JoinWorker
from titan.fsm.state.model import State
from titan.fsm.volumes.folders import by_id, kept_of
from titan.spec import volumes

NAMES = ("db", "files")


def _submit(state: State, dice: Dice) -> Command:
    command = logs._submit(state, dice)
    if not isinstance(command, SubmitRun):
        return command
    jobs = tuple(
        replace(one, cache_ms=0, volumes=volumes.read(dice.sample(NAMES, dice.randrange(3))))
        for one in command.jobs
    )
    return replace(command, jobs=jobs)


def _describe(state: State, dice: Dice) -> Command:
    return replace(logs._describe(state, dice), reads=VERSION)


def _of_user(_: State, dice: Dice) -> Command:
    name, stop = dice.choice(NAMES), dice.random() < 0.5
    if dice.random() < 0.1:
        return DeleteVolume(name=name, allow_two_writers=stop)
    return dice.choice([SnapshotVolume, SnapshotVolume, RestoreVolume])(name=name, stop=stop)


def _join(state: State, dice: Dice) -> Command:
    command = logs._join(state, dice)
    if not isinstance(command, JoinWorker) or dice.random() < 0.9:
        return command
    return replace(command, folders=(f"default.{dice.choice(NAMES)}.1-{dice.randrange(99)}",))


def _of_folders(state: State, dice: Dice) -> Command:
    name, flag = dice.choice(NAMES), dice.random() < 0.7
    folder, volume = dice.choice([*by_id(state, name), ""]), state.volumes.get(name)
    moves: list[Command] = [
        AdoptFolder(name=name, folder=folder, empty=not folder, stop=flag, allow_two_writers=flag),
        DeleteFolder(name=name, folder=folder),
        ScheduleSnapshots(name=name, every_ms=60_000, stop=flag),
        UnscheduleSnapshots(name=name),
    ]
    if volume is not None and volume.schedule is not None:
        moves += [AdvanceSnapshots(key=name, schedule=volume.schedule, next_ms=state.now_ms)] * 4
    for one in (*kept_of(state, name), volume):
        if one is not None and one.folder is not None and not one.is_idle:
            where = {"worker": one.folder.worker, "folder": one.folder.name}
            moves.append(ReportIdleFolder(key=name, writer=one.writer, **where))
    return dice.choice(moves)


def _of_worker(state: State, dice: Dice) -> Command:
    name = dice.choice(NAMES)
    volume = state.volumes.get(name)
    if volume is None or volume.folder is None or dice.random() < 0.1:
        worker = state.workers.get(dice.choice(logs.WORKERS))
        return ForgetFolders(
            worker=worker.id if worker else "w", folders=worker.discarded if worker else ()
        )
    worker, folder = volume.folder.worker, volume.folder.name
    if not volume.is_snapshot_due:
        missing = name if dice.random() < 0.05 else ""
        return ReportVolumes(worker=worker, writer=volume.writer, missing=missing)
    number, digest = volume.last_snapshot, dice.choice(logs.DIGESTS)
    return FinishSnapshot(worker=worker, key=name, folder=folder, number=number, digest=digest)


def volume_log(seed: int, *, length: int = 600) -> list[Entry]:
    """The usual moves, and as many again about volumes."""
    dice = Dice(seed)
    own = [_submit, _describe, _join, _of_user, *[_of_folders] * 2, *[logs._assign, _of_worker] * 3]
    usual = [_describe if move is logs._describe else move for move in logs._WEIGHTED]
    numbers = [dice.randrange(2**32) for _ in range(length)]
    moves = [*usual, *own * (len(usual) // len(own))]
    return logs._grow(numbers, upgrade_at=0, first=VERSION, weighted=moves)
