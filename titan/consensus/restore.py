"""Reads what a backup or a stopped member holds, and founds a new cluster of one on a state.

The state lives on, the members do not: the old ones may be alive, and must not be dialled. Nothing is
changed where the state comes from: files are copied before they are opened.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from titan.consensus.api import ReplicatedMachine
from titan.consensus.disk import Disk
from titan.consensus.journal import Journal
from titan.consensus.library import NO_OP, REGULAR
from titan.consensus.membership import Member, Membership, Roster
from titan.consensus.snapshots import DamagedSnapshot, Place, SnapshotFiles
from titan.errors import Fatal, UserError

_LOCK = "lock"


def read_backup(disk: Disk, backup: Path, *, machine: ReplicatedMachine, scratch: Path) -> Roster:
    """Load a snapshot into `machine`, and return its members. `scratch`: an empty folder.

    Raises `UserError` when it is damaged.
    """
    copy = scratch / "backup.tmp"
    try:
        shutil.copyfile(backup, copy)
        files = SnapshotFiles(disk, directory=scratch)
        place = files.check(copy)
        machine.restore(files.blocks_behind_place(copy))
    except (DamagedSnapshot, OSError) as error:
        raise UserError(f"{backup} cannot be used: {error}", hint="use another backup") from error
    return place.roster


def read_member(disk: Disk, folder: Path, *, machine: ReplicatedMachine, scratch: Path) -> Roster:
    """Bring `machine` to the end of the log of a stopped member: nothing that it has written is left out.

    Returns its members. Raises `UserError` when it still runs, or when its files are damaged.
    """
    _copy_stopped(disk, folder, scratch)
    members = Membership(address="")
    journal = Journal(disk, directory=scratch, watcher=members)
    try:
        journal.open()
        place = SnapshotFiles(disk, directory=scratch).newest_good()
        if place is not None:
            machine.restore(SnapshotFiles(disk, directory=scratch).state_blocks(place.index))
            journal.align(previous=place.previous, last=place.last)
        _apply(journal, machine=machine, after=place.index if place is not None else 0)
    except Fatal as error:
        raise UserError(f"{folder} cannot be used: {error}", hint="use a backup") from error
    else:
        return members.roster if members.roster.members or place is None else place.roster
    finally:
        journal.abandon()


def _copy_stopped(disk: Disk, folder: Path, scratch: Path) -> None:
    try:
        lock = disk.lock(folder / _LOCK)
    except BlockingIOError:
        raise UserError(
            f"the master using {folder.parent} is still running",
            hint="stop it first, or back it up with `titan cluster snapshot --output`",
        ) from None
    try:
        for path in sorted(folder.iterdir()):
            if path.name != _LOCK and path.is_file():
                shutil.copyfile(path, scratch / path.name)
    finally:
        lock.close()


def _apply(journal: Journal, *, machine: ReplicatedMachine, after: int) -> None:
    if not len(journal):
        return
    if journal.first_index > after + 1:
        raise Fatal(f"the log starts at {journal.first_index} and there is no snapshot before it")
    for command, index, _term in journal[: len(journal)]:
        if index > after and command[:1] == REGULAR:
            machine.apply(index, command[1:])


def found(
    disk: Disk,
    machine: ReplicatedMachine,
    *,
    at: int,
    directory: Path,
    address: str,
    member_id: str,
) -> None:
    """Write the state of `machine` as the snapshot that a new single member starts from.

    Its log begins at index and term `at`.
    """
    frozen = machine.freeze()
    while not frozen.step():
        pass
    place = Place(
        previous=(NO_OP, at - 1, at),
        last=(NO_OP, at, at),
        roster=Roster((Member(address, member_id),)),
    )
    disk.make_dir(directory)
    SnapshotFiles(disk, directory=directory).write(place, blocks=frozen)
