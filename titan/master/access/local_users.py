"""Decides which Unix users a local cluster admits: one on loopback without TLS or `--insecure`.

They are its owner, root, and those of `--allow-user`. The cluster's own jobs may run as any user, so they
show a key instead, which their worker gets from a master.
"""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import os
from collections.abc import Awaitable, Callable, Iterable

from titan.errors import AccessDenied
from titan.security.keyring import Key, Keyring, KeyringMissing
from titan.wire.cluster_owners import OTHER_USER, name_of, uid_of
from titan.wire.messages import GetJobKey, JobKey
from titan.wire.socket_owners import UNKNOWN, caller_of


class LocalUsers:
    """`allowed` are names or uids. Raises `UserError` for an unknown name."""

    def __init__(
        self,
        allowed: Iterable[str],
        *,
        keyring: Keyring,
        shared_key: Callable[[], Awaitable[Key]],
    ) -> None:
        self._uids = {0, os.geteuid(), *map(uid_of, allowed)}
        self._keyring, self._shared_key = keyring, shared_key

    def check(self, transport: asyncio.BaseTransport | None, *, job_key: str = "") -> None:
        """Raise `AccessDenied` unless the caller on this connection is admitted."""
        uid = UNKNOWN
        if transport is not None and (theirs := transport.get_extra_info("peername")):
            uid = caller_of(ours=transport.get_extra_info("sockname"), theirs=theirs)
        if uid in self._uids or self._is_job_key(job_key):
            return
        raise AccessDenied(
            f"this local cluster admits only its owner, the user {name_of(os.geteuid())}",
            hint="start your own with `titan up`, or have its masters started with "
            f"--allow-user {name_of(uid)}",
            reason=OTHER_USER,
        )

    async def job_key(self, _message: GetJobKey) -> JobKey:
        """Return a key that every master accepts, also after `titan secrets rotate`."""
        return JobKey(key=self._derived((await self._shared_key()).id))

    def _derived(self, key_id: str) -> str:
        proof = hmac.digest(self._keyring.signer(key_id), b"local jobs", "sha256")
        return f"{key_id}.{proof.hex()}"

    def _is_job_key(self, text: str) -> bool:
        with contextlib.suppress(KeyringMissing):
            real = self._derived(text.rpartition(".")[0])
            return hmac.compare_digest(real.encode(), text.encode())
        return False
