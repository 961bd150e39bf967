"""The backups, certificate authority, recovery key and single sign-on of `client.cluster`."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from titan.api.authorities import AuthorityView, HurryRotation, ListAuthorities
from titan.api.backups import (
    PlanBackups,
)
from titan.api.nouns import cluster
from titan.api.operations.arguments import several
from titan.api.operations.verbs import M, verb
from titan.api.sign_in import GetSignIn, Grant, Provider, SignInView
from titan.common.user_log import warn
from titan.errors import Conflict, UserError
from titan.sdk.nouns import Noun
from titan.sdk.recovery_keys import (
    KEEP_A_COPY,
    copy_own_key,
    create_recovery_key,
    ensure_recovery_key,
    keyring_status,
    set_recovery_key,
)
from titan.spec.backups import why_not, why_not_times
from titan.spec.durations import Duration, seconds_of
from titan.wire.messages import (
    KeyringStatus,
    Ok,
    PutSignIn,
    ReplaceAuthority,
    WriteDone,
)
from titan.wire.refusals import refusal


class ClusterBackups(Noun[M], cluster.ClusterBackups[M]):
    """The operations of `titan cluster backups`."""

    @verb
    async def set(
        self,
        to: str,
        *,
        every: Duration = 0,
        cron: str = "",
        timezone: str = "",
        keep: int = 0,
        options: Mapping[str, str] | None = None,
        adopt: bool = False,
    ) -> Path | None:
        """Schedules backups to the folder or URL `to`, every `every` or on a `cron`
        schedule.

        The first backup starts immediately. `keep` is the number of backups to retain; by default all
        are kept. `options` are fsspec storage options, such as `{"key": "${{ secrets.S3_KEY }}"}`.
        A cluster that was restored while its original served needs `adopt` to write to the destination
        of that one, whose backups it never deletes. Raises `UserError` for an invalid plan, and `Conflict`.

        If the cluster has no recovery key, this creates one in `~/.local/state/titan/recovery-keys`.
        Returns the key's file if it is in that folder. Keep a copy, because a restore needs it.
        """
        every_s = seconds_of(every, "every")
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
        key_file, is_new = await ensure_recovery_key(self._session)
        if is_new:
            warn("recovery_key", f"created the recovery key {key_file}; {KEEP_A_COPY}")
        await self._session.write(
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
        return key_file


class ClusterCa(Noun[M]):
    """The operations of `titan cluster ca`."""

    @verb
    async def get(self) -> list[AuthorityView]:
        """Returns the cluster's CAs with their certificate counts, the signing CA first."""
        return await self._session.read(ListAuthorities(), list[AuthorityView])

    @verb
    async def rotate(self, *, keep_old_for: Duration = 86_400, drop_old: bool = False) -> None:
        """Rotates the certificate authority. Machines and users renew their certificates
        automatically.

        The old CA stays trusted while it is in use, and for at least `keep_old_for` for programs
        that read it from a file. With `drop_old`, it is trusted only until every connected peer has a
        new certificate. `drop_old` also applies to a rotation in progress, without starting another.
        """
        keep_s = seconds_of(keep_old_for, "keep_old_for")
        authorities = await self.get()
        if not authorities:
            raise Conflict(
                "TLS is not enabled, so this cluster has no certificate authority",
                reason="not_safe",
            )
        if not drop_old or len(authorities) == 1:
            order = ReplaceAuthority(
                replaces=authorities[0].digest, keep_ms=int(keep_s * 1000), who=self._session.who
            )
            await self._session.ask(order, Ok)
        if drop_old:
            await self._session.write(HurryRotation())


class ClusterRecoveryKey(Noun[M]):
    """The operations of `titan cluster recovery-key`."""

    @verb
    async def get(self) -> KeyringStatus:
        """Returns whether the masters can decrypt every secret, and whether backups include the keys."""
        return await keyring_status(self._session)

    @verb
    async def create(self, output: str | os.PathLike[str], *, replace: bool = False) -> str:
        """Generates a recovery key into the new file `output`, and returns its public half.

        New backups include the key ring, encrypted for it. Raises `Conflict` if the cluster has a
        key, unless you `replace` it; older backups still need that one. A key that `backups.set` has
        created on this machine is copied to `output` instead.
        """
        current = (await self.get()).recovery_key
        if current and not replace:
            if await asyncio.to_thread(copy_own_key, current, Path(output)):
                return current
            why = f"the cluster already has recovery key {current[:12]}"
            raise Conflict(why, hint="use --replace")
        return (await create_recovery_key(self._session, Path(output)))[0]

    @verb
    async def delete(self) -> None:
        """Stops including the key ring in backups."""
        await set_recovery_key(self._session, "")


class ClusterSso(Noun[M]):
    """The operations of `titan cluster sso`."""

    @verb
    async def get(self) -> SignInView:
        """Returns the single sign-on (SSO) configuration, without the client secret."""
        return await self._session.read(GetSignIn(), SignInView)

    @verb
    async def set(
        self,
        issuer: str,
        client_id: str,
        *,
        client_secret: str | None = None,
        name_claim: str = "email",
        scopes: Sequence[str] = (),
        grants: Sequence[Grant] = (),
    ) -> None:
        """Configures single sign-on with an OIDC provider, replacing any previous provider.

        For `client_secret`, None keeps the current secret and "" means no secret. `name_claim` is the
        claim that becomes the user's name. `scopes` are requested in addition to openid, profile and
        email. `grants` give roles to all users, or to those with a matching claim.
        """
        provider = Provider(
            issuer=issuer,
            client_id=client_id,
            name_claim=name_claim,
            scopes=several(scopes),
            grants=tuple(grants),
        )
        await self._put_sign_in(msgspec.msgpack.encode(provider), secret=client_secret)

    @verb
    async def delete(self) -> None:
        """Disables single sign-on and signs out the users who used it."""
        await self._put_sign_in(b"", secret=None)

    async def _put_sign_in(self, provider: bytes, *, secret: str | None) -> None:
        message = PutSignIn(provider=provider, secret=secret, who=self._session.who)
        refused = refusal(await self._session.ask(message, WriteDone))
        if refused is not None:
            raise refused
