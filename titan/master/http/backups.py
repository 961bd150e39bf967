"""Backups that the cluster makes by itself, over HTTP."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.backups import (
    PlanBackups,
    SetRecoveryKey,
)
from titan.api.rules import Can
from titan.errors import UserError
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint
from titan.security import recovery
from titan.spec.backups import why_not, why_not_times
from titan.wire.messages import CheckKeyring, KeyringChecked, KeyringStatus


class NewBackups(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A plan for backups to the folder or URL `to`, every `every_ms` or on a `cron` schedule. `keep`
    is the number to retain, by default all. `options` are fsspec storage options. A restored
    cluster needs `adopt` to write to the destination of its original.
    """

    to: str
    every_ms: int = 0
    cron: str = ""
    timezone: str = ""
    keep: int = 0
    options: dict[str, str] = {}
    adopt: bool = False


class BackupsChange(msgspec.Struct, frozen=True):
    """The result of the change. `done` is `made`, `changed` or `dropped`."""

    index: int
    done: str


async def plan_backups(api: Api, call: Call) -> BackupsChange:
    """The first one is made at once."""
    given = msgspec.structs.asdict(call.body)
    what = {name: given[name] for name in ("every_ms", "cron", "timezone", "options")}
    problem = why_not(given["to"], **what)
    if not problem and given["cron"]:
        problem = why_not_times(given["cron"], timezone=given["timezone"])
    if problem:
        raise UserError(problem)
    done = await api.write(PlanBackups(**given), key=call.idempotency_key)
    return BackupsChange(done.index, str(done.value))


class RecoveryKey(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An X25519 public key in hex; "" removes the recovery key."""

    public_key: str


async def check_keyring(api: Api, call: Call) -> KeyringStatus:
    """Whether every secret can be decrypted, and whether backups include the key ring."""
    return (await api.gateway.ask(CheckKeyring(), KeyringChecked, by=api.caller)).status


async def set_recovery_key(api: Api, call: Call) -> BackupsChange:
    """Backups include the key ring once `is_in_backups` is true."""
    if key := call.body.public_key:
        recovery.encrypt(b"", recipient=key)  # validates it
    done = await api.write(SetRecoveryKey(public_key=key), key=call.idempotency_key)
    return BackupsChange(done.index, "changed" if key else "dropped")


_PATH: Final = "/api/v1/cluster/backups"
ENDPOINTS: Final = (
    Endpoint("PUT", _PATH, Can.MANAGE_MASTERS, plan_backups, "Set a backup plan", BackupsChange,
             body=NewBackups),
    Endpoint("GET", "/api/v1/cluster/keyring", Can.VIEW, check_keyring, "Check the key ring",
             KeyringStatus),
    Endpoint("PUT", "/api/v1/cluster/recovery-key", Can.MANAGE_MASTERS, set_recovery_key,
             "Set the recovery key", BackupsChange, body=RecoveryKey),
)  # fmt: skip
