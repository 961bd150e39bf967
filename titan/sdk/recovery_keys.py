"""Creates a cluster's recovery key. Its file is on disk before the cluster hears of it, so that an
interruption never leaves backups that are encrypted for a lost key."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import TYPE_CHECKING, Final

from titan.api.backups import (
    SetRecoveryKey,
)
from titan.common.atomic_files import make_folder_durably, sync_file, sync_folder
from titan.common.polling import Poll
from titan.errors import AccessDenied, TimedOut, UserError
from titan.security import recovery
from titan.wire.messages import CheckKeyring, KeyringChecked, KeyringStatus

if TYPE_CHECKING:
    from titan.sdk.session import Session

_POLL_S: Final = 0.1
KEEP_A_COPY: Final = "a restore needs it, so keep a copy apart from the masters and the backups"


async def keyring_status(session: Session) -> KeyringStatus:
    return (await session.ask(CheckKeyring(), KeyringChecked)).status


async def set_recovery_key(session: Session, public_key: str) -> None:
    """Encrypt the key ring in backups for this X25519 key (hex), or for "" leave it out."""
    await session.write(SetRecoveryKey(public_key=public_key))
    poll = Poll(_POLL_S, timeout_s=session.transport.deadline_s)
    while public_key and not (await keyring_status(session)).is_in_backups:
        if not await poll.again():
            raise TimedOut("the recovery key is set, but the leader has not used it yet")


async def ensure_recovery_key(session: Session) -> tuple[Path | None, bool]:
    """Create a key unless there is one. Return its file, if this user has it, and whether it is new."""
    if public := (await keyring_status(session)).recovery_key:
        file = recovery.default_file(public)
        return file if await asyncio.to_thread(os.path.isfile, file) else None, False
    return (await create_recovery_key(session, None))[1], True


async def create_recovery_key(session: Session, output: Path | None) -> tuple[str, Path]:
    """Return the public half of the new key, and its file: `output`, or else the default one."""
    key = recovery.new_key()
    public = recovery.public_key(key)
    target = output or recovery.default_file(public)
    text = f"# Titan recovery key {public[:12]}\n{key}\n"
    await asyncio.to_thread(_save, target, text, is_default=output is None)
    try:
        await set_recovery_key(session, public)
    except AccessDenied:
        await asyncio.to_thread(target.unlink)  # after any other error the key may be in use
        raise
    return public, target


def copy_own_key(public: str, output: Path) -> bool:
    """Copy the key from its default file, and return whether this user has that."""
    try:
        text = recovery.default_file(public).read_text()
    except OSError:
        return False
    _save(output, text, is_default=False)
    return True


def _save(target: Path, text: str, *, is_default: bool) -> None:
    try:
        if is_default:
            make_folder_durably(target.parent, mode=0o700)
        with open(os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            file.write(text)
            sync_file(file)
        sync_folder(target.parent)
    except OSError as error:
        raise UserError(
            f"cannot create {target}: {error.strerror}",
            hint="choose another file: titan cluster recovery-key create --output FILE",
        ) from None
