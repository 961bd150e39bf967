"""Backups that the cluster makes by itself, as a client sees them."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping
from pathlib import Path

from titan.api.backups import (
    BackupPlanView,
    DropBackups,
    ListBackupPlans,
    PlanBackups,
    SetRecoveryKey,
)
from titan.common.atomic_files import sync_file, sync_folder
from titan.common.polling import Poll
from titan.common.user_log import warn
from titan.errors import AccessDenied, Conflict, TimedOut, UserError
from titan.sdk.session import ClientCore
from titan.spec.backups import why_not, why_not_times
from titan.spec.version_gates import Since
from titan.wire.messages import CheckKeyring, KeyringChecked, KeyringStatus

_POLL_S = 0.1


class BackupsApi(ClientCore):
    """Where the cluster makes backups, and how they go."""

    async def list_backup_plans(self) -> list[BackupPlanView]:
        """Returns the backup plans by destination, with the next backup time and recent results."""
        return await self._read(ListBackupPlans(), list[BackupPlanView])

    async def plan_backups(
        self,
        to: str,
        *,
        every_s: float = 0,
        cron: str = "",
        timezone: str = "",
        keep: int = 0,
        options: Mapping[str, str] | None = None,
        adopt: bool = False,
    ) -> None:
        """Schedules backups to the folder or URL `to`, every `every_s` seconds or on a `cron`
        schedule.

        The first backup starts immediately. `keep` is the number of backups to retain; by default all
        are kept. `options` are fsspec storage options, such as `{"key": "${{ secrets.S3_KEY }}"}`.
        A cluster that was restored while its original served needs `adopt` to write to the destination
        of that one, whose backups it never deletes. Raises `UserError` for an invalid plan, and `Conflict`.
        """
        every_ms, more = int(every_s * 1000), dict(options or {})
        problem = why_not(to, every_ms=every_ms, cron=cron, timezone=timezone, options=more)
        if not problem and cron:
            problem = why_not_times(cron, timezone=timezone)
        if problem:
            raise UserError(problem)
        if timezone and not cron:
            warn(
                "unused_setting",
                "the time zone has no effect on an interval; it is for a cron expression",
            )
        if adopt:
            what = (
                "adopting a schedule (or run `titan cluster backups create --adopt` once instead)"
            )
            await self._need_version(Since.BACKUP_PLACES, what=what)
        await self._write(
            PlanBackups(
                to=to,
                every_ms=every_ms,
                cron=cron,
                timezone=timezone,
                keep=keep,
                options=more,
                adopt=adopt,
            )
        )

    async def drop_backups(self, to: str) -> None:
        """Deletes a backup plan. Existing backups are kept. Raises `NotFound`."""
        await self._write(DropBackups(to=to))

    async def check_keyring(self) -> KeyringStatus:
        """Returns whether the masters can decrypt every secret, and whether backups include the keys."""
        await self._need_version(SetRecoveryKey.since, what="a recovery key")
        return (await self._ask(CheckKeyring(), KeyringChecked)).status

    async def set_recovery_key(self, public_key: str) -> None:
        """Includes the key ring in backups, encrypted for this X25519 key (hex). "" disables that.

        `titan.security.recovery` generates keys. Returns once new backups include the key ring.
        """
        await self._need_version(SetRecoveryKey.since, what="a recovery key")
        await self._write(SetRecoveryKey(public_key=public_key))
        poll = Poll(_POLL_S, timeout_s=self._transport.deadline_s)
        while public_key and not (await self.check_keyring()).is_in_backups:
            if not await poll.again():
                raise TimedOut("the recovery key is set, but the leader has not used it yet")

    async def _create_recovery_key(
        self, output: str | os.PathLike[str], *, replace: bool = False
    ) -> str:
        """Generates a recovery key into the new file `output`, and returns its public half.

        New backups include the key ring, encrypted for it. Raises `Conflict` if the cluster has a
        key, unless you `replace` it; older backups still need that one.
        """
        from titan.security import recovery

        current = (await self.check_keyring()).recovery_key
        if current and not replace:
            why = f"the cluster already has recovery key {current[:12]}"
            raise Conflict(why, hint="use --replace")
        key, target = recovery.new_key(), Path(output)
        public = recovery.public_key(key)
        await asyncio.to_thread(_save, target, f"# Titan recovery key {public[:12]}\n{key}\n")
        try:
            await self.set_recovery_key(public)
        except AccessDenied:
            await asyncio.to_thread(target.unlink)  # after any other error the key may be in use
            raise
        return public

    async def _delete_recovery_key(self) -> None:
        """Stops including the key ring in backups."""
        await self.set_recovery_key("")


def _save(target: Path, text: str) -> None:
    try:
        with open(os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            file.write(text)
            sync_file(file)
        sync_folder(target.parent)
    except OSError as error:
        raise UserError(f"cannot create {target}: {error.strerror}") from None
