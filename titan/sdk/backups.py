"""Backups that the cluster makes by itself, as a client sees them."""

from __future__ import annotations

from collections.abc import Mapping

from titan.api.backups import (
    BackupPlanView,
    DropBackups,
    ListBackupPlans,
    PlanBackups,
    SetRecoveryKey,
)
from titan.errors import TimedOut, UserError
from titan.polling import Poll
from titan.sdk.transport.session import ClientCore
from titan.spec.backups import why_not, why_not_times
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
    ) -> None:
        """Schedules backups to the folder or URL `to`, every `every_s` seconds or on a `cron`
        schedule.

        The first backup starts immediately. `keep` is the number of backups to retain; by default all
        are kept. `options` are fsspec storage options, such as `{"key": "${{ secrets.S3_KEY }}"}`.
        Raises `UserError` for an invalid plan.
        """
        every_ms, more = int(every_s * 1000), dict(options or {})
        problem = why_not(to, every_ms=every_ms, cron=cron, timezone=timezone, options=more)
        if not problem and cron:
            problem = why_not_times(cron, timezone=timezone)
        if problem:
            raise UserError(problem)
        await self._write(
            PlanBackups(
                to=to, every_ms=every_ms, cron=cron, timezone=timezone, keep=keep, options=more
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
