"""`titan cluster snapshot`, `snapshots` and `restore`: backups, and the way back."""

from __future__ import annotations

import asyncio
import shlex
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

import click
import msgspec

from titan.api.rules import counted
from titan.cli import ask, output
from titan.cli.operate import destinations, recovery_key, takeover
from titan.cli.operate.scheduled_backups import volumes_lacking
from titan.cli.options import client_options, json_option
from titan.common.atomic_files import replacing
from titan.config import DEFAULT_LISTEN, with_port
from titan.errors import Conflict, ConnectionLost, NotFound, Unavailable, UserError
from titan.files import text_files
from titan.limits import BACKUP_LOSSES_NAMED_MAX, MIB
from titan.spec.byte_sizes import format_size
from titan.wire.messages import GetSnapshot, SnapshotTaken, TakeSnapshot

if TYPE_CHECKING:
    from titan.ids import Digest
    from titan.master.backups.place import BackupPlace
    from titan.master.backups.restoring import Loss, Restored
    from titan.sdk import AsyncClient

SNAPSHOT_TIMEOUT_S: Final = 150.0
AT_ONCE: Final = 8  # files on their way


@click.command()
@click.option("--output", "target", type=click.Path(dir_okay=False, path_type=Path),
              help="Save only the state to a local file, without bundles, artifacts or logs.")  # fmt: skip
@client_options()
def snapshot(*, target: Path | None) -> None:
    """Take a snapshot of the cluster's state.

    \b
    Examples:
      titan cluster snapshot --output state.snap
    """
    if target is None:
        taken = asyncio.run(_take())
        output.say(f"{taken.name}: {format_size(taken.size)} on the leader")
        return
    with recovery_key.included():
        taken = asyncio.run(_download(target))
        output.say(f"{taken.name}: {format_size(taken.size)} to {target}")


@click.command()
@click.argument("place", metavar="DIR|URL")
@destinations.option
@json_option()
def snapshots(*, place: str, pairs: tuple[str, ...]) -> None:
    """List the backups in a folder or at a URL."""
    found = destinations.opened(place, pairs).backups()
    if output.wants_json():
        output.print_json(
            [{"name": one.name, "size": one.size, "restored_ms": one.restored_ms} for one in found]
        )
        return
    rows = [
        (one.name, output.ago(int(one.at.timestamp() * 1000)), format_size(one.size), one.writer)
        for one in found
    ]
    output.print_table(("backup", "written", "#size", "by"), rows, empty="no backups")


@click.command()
@click.argument("where", metavar="DIR|URL")
@click.option("--backup", "name", default="", help="The backup to verify.  [default: the latest]")
@destinations.option
@json_option()
def verify(*, where: str, name: str, pairs: tuple[str, ...]) -> None:
    """Verify a backup's state and all its files.

    Works offline. If files are missing or damaged, it names what needs them and exits with 69.
    The next backup replaces those that the cluster still has.

    \b
    Examples:
      titan cluster backups verify /mnt/backups
    """
    from titan.master.backups.restoring import losses_of, state_of
    from titan.master.backups.verifying import bad_files

    place = destinations.opened(where, pairs)
    chosen = place.find(name)
    with tempfile.TemporaryDirectory(prefix="titan-verify-") as folder:
        place.get_state(chosen, Path(folder) / "state")
        state = state_of(Path(folder) / "state")
    needed = [digest for digest in state.blobs if digest in state.blob_refs]
    losses = losses_of(state, bad_files(place, needed))
    if output.wants_json():
        lost = msgspec.to_builtins(losses)
        output.print_json({"name": chosen.name, "files": len(needed), "lost": lost})
    elif losses:
        _print_losses(losses)
    else:
        output.say(f"{chosen.name} is whole: verified its state and {counted(len(needed), 'file')}")
    if losses:
        count = len({digest for one in losses for digest in one.files})
        raise Unavailable(
            f"backup {chosen.name} is incomplete: it has no good copy of {counted(count, 'file')}",
            hint="back up again, which replaces those that the cluster still has",
        )


def _print_losses(losses: Sequence[Loss]) -> None:
    for one in losses[:BACKUP_LOSSES_NAMED_MAX]:
        first = ", ".join(digest[:12] for digest in one.files[:3]) + " …" * (len(one.files) > 3)
        files = counted(len(one.files), "file")
        output.say(f"{one.name} in the namespace {one.namespace} lacks {files}: {first}")
    if len(losses) > BACKUP_LOSSES_NAMED_MAX:
        output.say(f"and {len(losses) - BACKUP_LOSSES_NAMED_MAX} more")


@click.command()
@click.argument("backup")
@click.option(
    "--backup",
    "name",
    default="",
    help="The backup to restore from the folder.  [default: the latest]",
)
@click.option("--data", required=True, metavar="DIR", help="The data directory to create.",
              type=click.Path(file_okay=False, path_type=Path))  # fmt: skip
@click.option("--listen", default=DEFAULT_LISTEN, show_default=True, metavar="H:P",
              help="Listen address of the restored master.")  # fmt: skip
@click.option("--recovery-key", "key_file", type=click.File("rb"), metavar="FILE",
              help="Recovery key file that decrypts the backup's key ring; - for stdin.  "
              "[default: the one that was created on this machine]")  # fmt: skip
@click.option("--keyring", "keyrings", multiple=True, metavar="FILE",
              type=click.Path(exists=True, dir_okay=False, path_type=Path),
              help="A saved keyring.json, checked against the backup; may be repeated.")  # fmt: skip
@click.option(
    "--allow-missing-keys", is_flag=True, help="Restore even if some encryption keys are missing."
)
@click.option("--leave-objects", is_flag=True,
              help="Read blobs from their S3 bucket instead of copying them from the backup.")  # fmt: skip
@click.option("--adopt-pools", is_flag=True,
              help="Keep its pools scaling; only if the original cluster is gone.")  # fmt: skip
@destinations.option
@takeover.yes_option
def restore(
    *,
    backup: str,
    name: str,
    data: Path,
    listen: str,
    key_file: BinaryIO | None,
    keyrings: tuple[Path, ...],
    allow_missing_keys: bool,
    leave_objects: bool,
    adopt_pools: bool,
    pairs: tuple[str, ...],
    yes: bool,
) -> None:
    """Restore a cluster from a backup.

    Works offline and creates the data directory of a new single-master cluster, which other
    masters can then join. If files are missing or damaged, it restores the rest, names what needs
    them and exits with 69. If keys are missing, it restores nothing and exits with 69.

    BACKUP is a backup folder or URL, a file from `titan cluster snapshot --output`, or the data
    directory of a stopped master if the quorum is permanently lost.

    \b
    Examples:
      titan cluster restore /mnt/backups --data DIR --recovery-key FILE
      titan master --data DIR
    """
    from titan.master.backups.place import is_place
    from titan.master.backups.restored_keys import KeySources
    from titan.master.backups.restoring import restore as restore_into
    from titan.master.membership.runtime import wall_clock_ms
    from titan.master.peers import original

    listen = with_port(listen)
    key = text_files.decode(key_file.read(), name="the recovery key") if key_file else None
    keys = KeySources(key, keyrings, allow_missing_keys)

    def is_drill(cluster_id: str, masters: tuple[str, ...]) -> bool:
        living = asyncio.run(original.answering(masters, cluster_id=cluster_id))
        if living is not None and adopt_pools:
            takeover.confirm_takeover(takeover.POOLS, original=living.address, yes=yes)
        return living is not None and bool(living.leader)

    make = partial(
        restore_into,
        data=data,
        address=listen,
        keys=keys,
        adopts_pools=adopt_pools,
        is_drill=is_drill,
    )
    if is_place(backup):
        place = destinations.opened(backup, pairs)
        chosen = place.find(name)
        with tempfile.TemporaryDirectory(prefix="titan-restore-") as folder:
            state = Path(folder) / "state"
            place.get_state(chosen, state)
            made = make(
                state,
                now_ms=wall_clock_ms(),
                bring=place.get_file,
                leaves_objects=leave_objects,
                backup_index=chosen.last_index,
            )
        if chosen.age:
            output.say(f"backup {chosen.name} was written by {chosen.writer}")
    elif Path(backup).exists():
        made = make(Path(backup), now_ms=wall_clock_ms())
    else:
        raise UserError(
            f"backup {backup} not found", hint="titan cluster backups list DIR lists backups"
        )
    output.say(
        f"{data} holds the state as of entry {made.index}, written {output.ago(made.now_ms)} ago: "
        f"{made.runs} runs, {made.files} files\n"
        "services start with their versions of that time; volumes keep their later data"
    )
    if made.is_whole:
        output.say(
            "restored all of this master's data; writes committed while it was down or "
            "disconnected are missing"
        )
    _report_files(made, data)
    if made.buckets:
        output.say(
            f"{made.objects} files are still read from {', '.join(made.buckets)}; new files go to "
            "the masters until you run `titan cluster storage use`"
        )
    if made.pools:
        output.say(
            f"detached pools, which start and end no workers: {', '.join(made.pools)}; if the "
            "original cluster is gone, restore with --adopt-pools, or run `titan pools set` for each"
        )
    if words := volumes_lacking(made.volume_gaps):
        output.say(f"the backup {words}\ntheir folders on surviving workers are used as they are")
    _report_keys(made, data)
    if made.is_drill:
        output.say(
            "the original is serving, so schedules and file triggers start no runs here until you "
            "set or deploy them again"
        )
    if made.has_channels:
        output.say(
            'its alerts are marked "[restored copy]" until you run `titan channels set NAME`'
        )
    start = f"titan master --listen {listen} --data {shlex.quote(str(data))}"
    if made.wants_keys and allow_missing_keys:
        start += " --tls"
    lacks_keys = made.wants_keys and not allow_missing_keys
    output.say(f"{'once it has its keys, ' if lacks_keys else ''}start it: {start}")
    if made.files_missing and (made.is_whole or is_place(backup)):  # A snapshot never has files.
        raise Unavailable(
            f"the restore is incomplete: it found no good copy of {counted(made.files_missing, 'file')}",
            hint="everything else is restored, and the master can be started",
        )


def _report_files(made: Restored, data: Path) -> None:
    if made.files_missing:
        output.say(
            f"{made.files_missing} files (bundles, artifacts, logs) are missing: copy "
            f"blobs/ from an old master into {data}, or redeploy the pipelines that need "
            "them"
        )
    _print_losses(made.losses)
    for words in made.segments_missing:
        output.say(f"missing: {words}")


def _report_keys(made: Restored, data: Path) -> None:
    if made.keys_missing:
        output.say(f"no key for {made.keys_missing}")
    if made.wants_keys:
        output.say(
            "if keyring.json is lost, start with --tls; all users and machines must "
            "rejoin, starting with an admin: titan users recover NAME --data "
            f"{shlex.quote(str(data))}"
        )


async def _back_up(place: BackupPlace, *, keep: int | None, adopt: bool, yes: bool) -> None:
    """The state first, then what it names and the place lacks; the backup counts when all is there."""
    from titan.master.backups.place import name_of
    from titan.master.backups.restoring import read
    from titan.master.backups.verifying import files_to_copy

    with tempfile.TemporaryDirectory(prefix="titan-backup-") as folder:
        state = Path(folder) / "state"
        await _download(state)
        contents = await asyncio.to_thread(read, state)
        age = contents.age
        is_new = await asyncio.to_thread(place.is_anothers, age)
        adopt = adopt or (is_new and await ask.with_client(takeover.is_recovery))
        await asyncio.to_thread(place.claim, contents.cluster_id, age=age, adopt=adopt)
        if age and (info := await ask.with_client(takeover.beside_original)):
            if is_new:
                takeover.confirm_takeover(takeover.BACKUPS, original=info.original, yes=yes)
            await asyncio.to_thread(place.note_fork, age)
        wanted = await asyncio.to_thread(files_to_copy, place, contents.files)
        lost = await ask.with_client(lambda client: _copy(client, place, wanted, Path(folder)))
        name = name_of(written_ms=contents.now_ms, index=contents.index)
        await asyncio.to_thread(
            place.add, name, state, contents.files, age=age, ancestors=contents.ancestors
        )
    size = sum(contents.files[one] for one in wanted if one not in lost)
    output.say(
        f"{name}: {len(contents.files)} files, {len(wanted) - len(lost)} of them new "
        f"({size / MIB:.1f} MiB), to {place.where}"
    )
    if others := [one for one in lost if one not in contents.segments]:
        output.say(
            "skipped files that are missing on all masters: "
            f"{', '.join(one[:12] for one in others[:5])}{' …' if len(others) > 5 else ''}",
            err=True,
        )
    for digest in sorted(lost.keys() & contents.segments):
        output.say(f"skipped {contents.segments[digest]}", err=True)
    if words := volumes_lacking(contents.volume_gaps):
        output.say(f"this backup {words}", err=True)
    if any(is_needed or one in contents.segments for one, is_needed in lost.items()):
        raise Unavailable(
            f"backup {name} was written, but is incomplete: no master could provide "
            f"{len(lost)} of its files",
            hint="it can be restored without them, and no older backup was deleted; start all "
            "masters, or copy the files from an older backup, and back up again",
        )
    if keep is not None and (gone := await asyncio.to_thread(place.trim, keep, age=age)):
        output.say(f"older backups deleted: {gone}")


async def _copy(
    client: AsyncClient, place: BackupPlace, wanted: list[Digest], folder: Path
) -> dict[Digest, bool]:
    """Bring files from the masters to the place.

    Answers those that nobody has, and for each whether it is known to be still needed.
    """
    lost: dict[Digest, bool] = {}
    room = asyncio.Semaphore(AT_ONCE)

    async def one(digest: Digest) -> None:
        async with room:
            file = folder / digest
            try:
                await client._session.blobs.get(digest, file, gives_up=True)
            except (
                NotFound,
                Conflict,
            ) as error:  # not found: it may have expired since the snapshot
                lost[digest] = isinstance(error, Conflict)
                return
            await asyncio.to_thread(place.add_file, digest, file)
            file.unlink()

    try:
        async with asyncio.TaskGroup() as group:
            for digest in wanted:
                group.create_task(one(digest))
    except ExceptionGroup as errors:  # before Python 3.11.4, `except*` would wrap it again
        raise errors.exceptions[0] from None
    return lost


async def _take() -> SnapshotTaken:
    transport = await ask.transport()
    try:
        taken = await transport.call(TakeSnapshot(), timeout_s=SNAPSHOT_TIMEOUT_S)
    finally:
        await transport.close()
    assert isinstance(taken, SnapshotTaken)
    return taken


async def _download(target: Path) -> SnapshotTaken:
    """The file appears under its name only when it is whole."""
    transport = await ask.transport()
    size = 0
    try:
        with replacing(target, durable=True, mode=0o600) as file:  # all namespaces' data
            async for piece in transport.stream(GetSnapshot, timeout_s=SNAPSHOT_TIMEOUT_S):
                if isinstance(piece, SnapshotTaken):
                    taken = piece
                elif isinstance(piece, bytes):
                    size += file.write(piece)
            if size != taken.size:
                raise ConnectionLost("the download was interrupted; try again")
    finally:
        await transport.close()
    return taken


@click.command()
@click.option("--to", "place", required=True, metavar="DIR|URL",
              help="A folder or a URL, such as s3://bucket/titan.")  # fmt: skip
@click.option("--keep", type=click.IntRange(min=1), metavar="N",
              help="Delete all but the latest N backups.")  # fmt: skip
@destinations.option
@takeover.adopt_option
@takeover.yes_option
@client_options()
def create(*, place: str, keep: int | None, pairs: tuple[str, ...], adopt: bool, yes: bool) -> None:
    """Back up the state and files once."""
    if not place:
        raise UserError("--to needs a folder or a URL")
    with recovery_key.included():
        asyncio.run(_back_up(destinations.opened(place, pairs), keep=keep, adopt=adopt, yes=yes))
