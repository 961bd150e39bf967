"""Finds out whether this worker's jobs could read a master's data, by looking for it in the file system.

Host names, addresses and boot IDs would mislead: containers share a kernel but no files, while network
namespaces and machines with NFS share files. `titan/master/duties/master_data.py` acts on the answer.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable
from pathlib import Path

from titan.exec.host.job_user import JobUser
from titan.files.data_folders import CREDENTIALS, KEYRING, is_master_data


def readable_by_jobs(folders: Iterable[bytes], *, own: Path, user: JobUser | None) -> Path | None:
    """Return a master's data directory that jobs could read. Blocks.

    `folders` are the paths that the masters use. The worker's `own` directory may lie inside one that the
    leader does not know yet.
    """
    roots = _roots()
    named = (Path(root + os.fsdecode(folder)) for folder in folders for root in roots)
    found = filter(is_master_data, (*own.resolve().parents, *named))
    return next((folder for folder in found if _is_readable(folder, user)), None)


def _roots() -> list[str]:
    """Return a prefix for each view of the files. A user can enter those of their processes by /proc."""
    views: dict[str, str] = {}
    with contextlib.suppress(OSError):  # This system has no /proc.
        views[str(Path("/proc/self/ns/mnt").readlink())] = ""
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):  # It has ended, or is another user's.
                views.setdefault(str((process / "ns/mnt").readlink()), f"{process}/root")
    return list(views.values()) or [""]


def _is_readable(folder: Path, user: JobUser | None) -> bool:
    """A new master has its certificate before its key ring. An owner can change any mode."""
    for path in (folder / CREDENTIALS, folder / KEYRING):
        with contextlib.suppress(OSError):
            if path.stat().st_uid == (user.uid if user else os.geteuid()):
                return True
            if user.may_read(path) if user else os.access(path, os.R_OK):
                return True
    return False
