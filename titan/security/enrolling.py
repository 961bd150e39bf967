"""Getting a certificate with a token: the side that joins. The cluster's side: `titan/master/trust/tls.py`.

Two connections. The first proves nothing, so the token is not shown on it: it only asks for the cluster's
authorities, and the one whose digest the token carries is believed. The second is checked by that one.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import logging
import random
import ssl
from collections.abc import Callable, Sequence

from titan.errors import (
    AccessDenied,
    ProtocolError,
    TitanError,
    Unavailable,
    UnknownOutcome,
    UserError,
)
from titan.security import certificates
from titan.security.credentials import Credentials
from titan.security.roots import trusting
from titan.security.tokens import JOIN, Token
from titan.wire.dial_errors import dial_error
from titan.wire.distrust import distrust
from titan.wire.endpoint import ask_roots, dial
from titan.wire.handler import Refusing
from titan.wire.messages import (
    ROLE_JOINER,
    Enroll,
    Enrolled,
    Hello,
    Message,
    Renew,
)

TIMEOUT_S = 10.0
PATIENCE_S = 60.0  # of a new master that waits for its first certificate
SOON_S = 2.0  # until the next try
LOOK_S = 60.0  # how often it is looked whether a certificate ends soon

log = logging.getLogger(__name__)


async def enroll(
    credentials: Credentials,
    token: str,
    *,
    role: str,
    masters: Sequence[str],
    name: str,
    hosts: Sequence[str],
    is_needed: bool = True,
    node: str = "",
) -> bytes:
    """Become `name` in the cluster of the token. Answers the keys that masters share, as JSON.

    `role`: master, worker or admin. Whoever takes the wrong token would get more than it needs.
    A master waits for the cluster, unless it can do without the certificate (`is_needed`).

    Raises `UserError` for a token that cannot be right, `AccessDenied` for one that is refused, and
    `Unavailable` when no master answers.
    """
    parsed = Token.parse(token)
    if parsed.kind != JOIN:
        raise distrust("token_for_programs", role=role)
    if parsed.role != role and (parsed.role, role) != ("user", "admin"):  # both are for people
        raise distrust("token_for_other_role", given=parsed.role, role=role)
    key = certificates.new_key()
    request = Enroll(
        token=token, id=name, request=certificates.request_for(key), hosts=tuple(hosts), node=node
    )
    patience_s = PATIENCE_S if role == "master" and is_needed else 0
    answer = await _insist(masters, request, authority=parsed.authority, patience_s=patience_s)
    credentials.keep(
        certificate=answer.certificate, key=certificates.key_pem(key), roots=answer.roots
    )
    return answer.keys


async def renew(credentials: Credentials, address: str, *, hosts: Sequence[str]) -> None:
    """The next certificate, with a new key."""
    key = certificates.new_key()
    request = Renew(request=certificates.request_for(key), hosts=tuple(hosts))
    answer = await _ask(address, request, tls=credentials.client)
    assert isinstance(answer, Enrolled)
    credentials.keep(
        certificate=answer.certificate, key=certificates.key_pem(key), roots=answer.roots
    )


async def enroll_if_needed(
    credentials: Credentials,
    token: str,
    *,
    role: str,
    masters: Sequence[str],
    name: str,
    hosts: Sequence[str],
) -> bytes:
    """`enroll`, unless the certificate that is there will do. b"" then.

    A token of another authority may be from before or after ours, so it is only tried.
    """
    works = credentials.exist and not credentials.has_ended(now=datetime.datetime.now(datetime.UTC))
    if works and role == "worker":
        holder = certificates.holder_in(credentials.certificate).id
        works = holder == name  # otherwise the data directory is a copy with a new id
        if not works and not token:
            raise UserError(
                f"{credentials.folder} holds the certificate of another worker, {holder}",
                hint="start this one with --token; `titan tokens create worker` creates one",
            )
    if works and role == "master" and token:  # it may have died before it had saved its id
        works = certificates.holder_in(credentials.certificate).id == name
    if works and (not token or credentials.is_of(Token.parse(token).authority)):
        if token:
            log.info("ignoring the token: %s has a valid certificate", credentials.folder)
        return b""
    try:
        return await enroll(
            credentials,
            token,
            role=role,
            masters=masters,
            name=name,
            hosts=hosts,
            is_needed=not works,
        )
    except TitanError as error:
        if not works:
            raise
        log.info("cannot use the token; keeping the current certificate: %s", error)
        return b""


class Renewal:
    """Gets the next certificate when a third of this one's life is left, or when it is told to."""

    def __init__(
        self,
        credentials: Credentials,
        *,
        masters: Callable[[], Sequence[str]],
        hosts: Sequence[str],
    ) -> None:
        self._credentials = credentials
        self._masters = masters
        self._hosts = hosts
        self._wanted = asyncio.Event()

    async def run(self) -> None:
        """For ever."""
        has_failed = False
        while True:
            is_due = self._credentials.is_due(now=datetime.datetime.now(datetime.UTC))
            if has_failed or is_due or self._wanted.is_set():
                self._wanted.clear()  # first: news during the renewal asks for another
                has_failed = not await self._renewed()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(SOON_S if has_failed else LOOK_S):
                    await self._wanted.wait()

    def follow(self, authorities: Sequence[str], *, within_s: float) -> None:
        """These count now, and the first one signs: renew at some moment until then, if that is news."""
        if self._credentials.is_behind(authorities):
            asyncio.get_running_loop().call_later(random.uniform(0, within_s), self._wanted.set)

    async def _renewed(self) -> bool:
        masters = list(self._masters())
        for address in random.sample(masters, len(masters)):
            try:
                await renew(self._credentials, address, hosts=self._hosts)
            except (TitanError, OSError) as error:  # as a full disk
                log.info("no new certificate from %s yet: %s", address, error)
            else:
                return True
        return False


async def masters_of(address: str, *, authority: str) -> tuple[str, ...]:
    """All masters, as the one at `address` knows them. Raises `AccessDenied` if it has another CA."""
    tls = trusting(await _root_of(address, digest=authority))
    hello = Hello(role=ROLE_JOINER)
    connection = await dial(address, hello, Refusing(), timeout_s=TIMEOUT_S, tls=tls)
    connection.close()
    return tuple(dict.fromkeys((address, *(one.address for one in connection.welcome.masters))))


async def _root_of(address: str, *, digest: str) -> bytes:
    return certificates.find_root((await ask_roots(address)).certificates, digest=digest)


async def _insist(
    masters: Sequence[str], request: Enroll, *, authority: str, patience_s: float
) -> Enrolled:
    """Ask each master in turn. A patient caller outlasts a restart, an election or a slow link."""
    until = asyncio.get_running_loop().time() + patience_s
    while True:
        failures: list[TitanError] = []
        for address in masters:
            try:
                root = await _root_of(address, digest=authority)
                answer = await _ask(address, request, tls=trusting(root))
            except (Unavailable, UnknownOutcome, ProtocolError, AccessDenied) as error:
                failures.append(error)
            else:
                assert isinstance(answer, Enrolled)
                return answer
        failure = dial_error(failures)
        if not isinstance(failure, Unavailable) or asyncio.get_running_loop().time() >= until:
            raise failure
        log.info("no certificate yet: %s", failure)
        await asyncio.sleep(SOON_S)


async def _ask(address: str, message: Message, *, tls: ssl.SSLContext) -> Message:
    hello = Hello(role=ROLE_JOINER)
    connection = await dial(address, hello, Refusing(), timeout_s=TIMEOUT_S, tls=tls)
    try:
        return await connection.call(message, timeout_s=TIMEOUT_S)
    finally:
        connection.close()
