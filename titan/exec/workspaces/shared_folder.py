"""The folder that the jobs of a worker share (`titan worker --shared`). Titan never empties it.

With `--run-as`, namespaces have different uids. Where the folder cannot be mounted so that each of them
owns it (`private_view.py`), a POSIX ACL lets them all write there.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import stat
import struct
from pathlib import Path
from typing import Final

from titan.errors import UserError
from titan.exec.host.job_user import ALL_JOBS, JobUser

log = logging.getLogger(__name__)

_ACCESS: Final = "system.posix_acl_access"
_INHERITED: Final = "system.posix_acl_default"
_HEADER: Final = struct.pack("<I", 2)
_ENTRY: Final = struct.Struct("<HHI")  # tag, permissions, id
_OWNER, _USER, _OWNING_GROUP, _GROUP, _MASK, _OTHERS = 1, 2, 4, 8, 16, 32
_NO_ID: Final = 0xFFFF_FFFF


def open_shared(folder: Path | None, *, user: JobUser | None) -> str:
    """Its absolute path, "" without one. A new one belongs to the user of jobs. Raises `UserError`."""
    if folder is None:
        return ""
    try:
        if not folder.is_dir():
            folder.mkdir(parents=True, exist_ok=True)
            if user is not None:
                os.chown(folder, user.uid, -1)
    except OSError as error:
        raise UserError(f"cannot create the shared folder {folder}: {error.strerror}") from None
    return str(folder.resolve())


def why_not_for_several_users(folder: str) -> str:
    """Why jobs with different uids could not work in it; "" if they can."""
    try:
        if folder:
            os.getxattr(folder, _INHERITED)
    except OSError as error:
        if error.errno == errno.ENOTSUP:
            return "its --shared folder has no POSIX ACLs; move it to another file system"
    return ""


def open_to_namespaces(folder: str, *, user: JobUser) -> None:
    """Let all jobs do there what the named user can, except in its private files. Once. Blocks."""
    if not folder or (_GROUP, ALL_JOBS) in _acl(folder, _INHERITED):
        return
    with user.acting(0):  # so that a link leads to nobody else's files
        for parent, folders, files in os.walk(folder):
            for name in (*folders, *files):
                with contextlib.suppress(OSError):
                    _grant(f"{parent}/{name}", user=user)
    is_own = Path(folder).stat().st_uid == user.uid
    try:
        with user.acting(0) if is_own else contextlib.nullcontext():  # NFS may distrust root
            if is_own:
                _extend(folder, _ACCESS, user=user)
            _extend(folder, _INHERITED, user=user)  # last, since it marks the folder as done
    except OSError as error:
        log.warning(
            "namespaces may be unable to change each other's files in %s: %s", folder, error
        )


def _grant(path: str, *, user: JobUser) -> None:
    mode = os.lstat(path).st_mode
    if mode & 0o044 and not stat.S_ISLNK(mode):
        _extend(path, _ACCESS, user=user)
        if stat.S_ISDIR(mode):
            _extend(path, _INHERITED, user=user)


def _acl(path: str, name: str) -> dict[tuple[int, int], int]:
    try:
        data = os.getxattr(path, name)[len(_HEADER) :]
    except OSError:
        return {}
    return {(tag, number): bits for tag, bits, number in _ENTRY.iter_unpack(data)}


def _extend(path: str, name: str, *, user: JobUser) -> None:
    """Give all jobs the owner's permissions."""
    mode = os.lstat(path).st_mode
    entries = _acl(path, name) or {
        (tag, _NO_ID): mode >> shift & 7
        for tag, shift in ((_OWNER, 6), (_OWNING_GROUP, 3), (_OTHERS, 0))
    }
    if name == _INHERITED and not _acl(path, name):  # it replaces the umask
        entries[_OWNING_GROUP, _NO_ID] &= 5
        entries[_OTHERS, _NO_ID] &= 5
    bits = entries[_OWNER, _NO_ID]
    entries[_USER, user.uid] = entries[_GROUP, ALL_JOBS] = bits
    entries[_MASK, _NO_ID] = bits | entries.get((_MASK, _NO_ID), entries[_OWNING_GROUP, _NO_ID])
    packed = (_ENTRY.pack(tag, entries[tag, number], number) for tag, number in sorted(entries))
    os.setxattr(path, name, _HEADER + b"".join(packed), follow_symlinks=False)
