"""Stores this master's member ID, address and cluster in its data directory.

A directory made by another member is refused: a log that changed hands could vote twice.
"""

from __future__ import annotations

import contextlib
import shlex
from pathlib import Path
from typing import Final

import msgspec

from titan.common.atomic_files import make_folder_durably, replace_file, sync_folder
from titan.config import split_addresses
from titan.errors import Fatal, UserError
from titan.files import data_folders
from titan.ids import MasterId, new_master_id
from titan.master.process.config import MasterConfig

IDENTITY_FILE: Final = "identity.json"
_JOIN_FILE: Final = f"{IDENTITY_FILE}.join"  # whom it joins, until there is an identity
_WORKER_FILE = "worker-id"  # of titan.exec: what tells that a directory is a worker's


class Identity(msgspec.Struct, kw_only=True):
    """The content of `identity.json`."""

    member_id: MasterId
    address: str
    cluster_id: str = ""  # "" until the first leader has named the cluster
    join: tuple[str, ...] = ()  # whom it asks to be let in, until it is a member
    original: tuple[
        str, ...
    ] = ()  # restored at a master's address: the others, until its first start


def keep_joining(config: MasterConfig) -> MasterConfig:
    """Record that a new master joins, or resume that: a restart without --join must not found a cluster.

    It comes before anything else, and claims no address. Raises `UserError`.
    """
    data_dir, path = config.data_dir, config.data_dir / _JOIN_FILE
    try:
        if any((data_dir / name).exists() for name in (IDENTITY_FILE, _WORKER_FILE)):
            return config
        if config.join:
            make_folder_durably(data_dir)
            replace_file(path, ",".join(config.join).encode(), durable=True)
        if config.join or not path.exists():
            return config
        masters = path.read_text(errors="replace")
    except OSError as error:
        raise UserError(f"cannot use the data directory {data_dir}: {error.strerror}") from None
    with contextlib.suppress(UserError):
        resumed = msgspec.structs.replace(config, join=split_addresses(masters))
        resumed.check()
        if resumed.join:
            return resumed
    raise UserError(
        f"the master in {data_dir} was joining {masters} when it stopped",
        hint=f"start it again with --join {masters}, and --token for a secure cluster; to create a "
        "new cluster, use an empty directory",
    )


def load_identity(data_dir: Path, *, address: str) -> Identity:
    """Return the identity in `data_dir`, or a fresh one when the directory is new.

    A fresh one is not saved yet: nothing is claimed before the address is known to be free. Raises
    `UserError` when the directory belongs to a master with another address or to a worker.
    """
    path = data_dir / IDENTITY_FILE
    try:
        data_dir.mkdir(parents=True, exist_ok=True)
        if (data_dir / _WORKER_FILE).exists():
            raise UserError(
                f"{data_dir} belongs to a worker", hint="give the master its own data directory"
            )
        identity = msgspec.json.decode(path.read_bytes(), type=Identity)
    except FileNotFoundError:
        identity = Identity(member_id=new_master_id(), address=address)
    except OSError as error:
        raise UserError(f"cannot use the data directory {data_dir}: {error.strerror}") from None
    except msgspec.DecodeError as error:
        raise Fatal(
            f"{path} is damaged: {error}",
            hint="restore it from a backup; do not start this member with an empty directory",
        ) from None
    if identity.address != address:
        raise UserError(
            f"{data_dir} belongs to the master {identity.address}, not to {address}",
            hint=f"start it with --listen {identity.address}, or give each master a directory of its own. "
            "If its address has changed: `titan cluster "
            f"remove {identity.address}`, then start it with an empty directory and --join. If it is the "
            f"only master, or most masters moved: `titan cluster restore {shlex.quote(str(data_dir))} "
            f"--data NEW_DIR --listen {address}`",
        )
    return identity


def save_identity(data_dir: Path, identity: Identity) -> None:
    """Write it durably, unless it is there already: a master must start on a full disk."""
    with contextlib.suppress(OSError):  # without the mark, the folder is known by its content
        data_folders.mark(data_dir)
    path = data_dir / IDENTITY_FILE
    saved = None
    with contextlib.suppress(FileNotFoundError, msgspec.DecodeError):
        saved = msgspec.json.decode(path.read_bytes(), type=Identity)
    if saved == identity:
        sync_folder(data_dir)  # a killed process may have only renamed it
        return
    try:
        replace_file(path, msgspec.json.encode(identity), durable=True)
    except OSError:  # a member that restarts with --join changes nothing else
        if saved != msgspec.structs.replace(identity, join=saved.join if saved else ()):
            raise
    (data_dir / _JOIN_FILE).unlink(missing_ok=True)
