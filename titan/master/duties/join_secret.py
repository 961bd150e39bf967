"""`titan master --join-secret`: masters in a StatefulSet form a secure cluster through one Secret.

The leader keeps a valid master token and worker token in the Secret. A master with an empty data
directory joins with that token. Only the first of `--peers` creates a cluster, and only while the Secret
has never held a token and no peer answers, so a lost volume does not create a second cluster. A master
that has data needs neither the Secret nor the Kubernetes API to start.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

import msgspec

from titan.api.security import AddJoinToken
from titan.errors import TitanError, Unavailable
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.state.security import Trust
from titan.limits import JOIN_SECRET_TOKEN_MS
from titan.master.kubernetes.api import KubernetesApi, Target
from titan.master.leader.services import LeaderService
from titan.master.peers.identity import IDENTITY_FILE
from titan.master.process.config import MasterConfig
from titan.security.tokens import JOIN, Token, matches
from titan.wire.endpoint import ask_roots

log = logging.getLogger(__name__)

ROLES: Final = ("master", "worker")  # the keys of the Secret
RETRY_S: Final = 1.0
PUBLISH_RETRY_S: Final = 5.0
CHECK_S: Final = 30.0


async def resolve(config: MasterConfig, *, stop: asyncio.Event) -> MasterConfig | None:
    """Wait until it is clear whether this master resumes, joins or creates the cluster.

    Returns the configuration to start with, or None if `stop` was set first.
    """
    if (config.data_dir / IDENTITY_FILE).exists():
        return msgspec.structs.replace(config, peers=())
    api = await KubernetesApi.connect(Target())
    logged = ""
    async with contextlib.aclosing(api):
        while not stop.is_set():
            try:
                tokens = await read_tokens(api, config.join_secret)
                answers = await asyncio.gather(*map(_answers, config.others))
                return decide(config, token=tokens["master"], has_peer=any(answers))
            except TitanError as error:
                if str(error) != logged:
                    logged = str(error)
                    log.warning("waiting to join the cluster: %s", error)
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(stop.wait(), RETRY_S)
    return None


def decide(config: MasterConfig, *, token: str, has_peer: bool) -> MasterConfig:
    """Return the configuration of a master without data. Raises `Unavailable` if it has to wait."""
    if token and has_peer:
        return msgspec.structs.replace(config, peers=(), join=config.others, token=token)
    if token:
        raise Unavailable(
            f"the Secret {config.join_secret} belongs to an existing cluster, but no other master "
            "answers. To create a new cluster instead, delete the Secret and install the chart again"
        )
    if has_peer or config.peers[:1] not in ((), (config.listen,)):
        raise Unavailable(f"the Secret {config.join_secret} has no join token yet")
    return msgspec.structs.replace(config, peers=())


async def _answers(address: str) -> bool:
    try:
        await ask_roots(address)
    except TitanError:
        return False
    return True


async def read_tokens(api: KubernetesApi, name: str) -> dict[str, str]:
    """Return the token for each role, or "" where the Secret has none."""
    data = (await api.get("Secret", name)).get("data") or {}
    return {role: base64.b64decode(data.get(role, "")).decode(errors="replace") for role in ROLES}


def is_current(text: str, *, role: str, trust: Trust, now_ms: int) -> bool:
    """Return whether a token is accepted, names the signing CA and has half of its lifetime left."""
    try:
        token = Token.parse(text)
    except TitanError:
        return False
    known = trust.tokens.get(token.id)
    if known is None or not matches(token.secret, known.digest) or known.role != role:
        return False
    return token.authority == trust.issuer and known.expires_ms - now_ms > JOIN_SECRET_TOKEN_MS // 2


@dataclass(eq=False)
class JoinSecretPublisher(LeaderService):
    """Replaces the tokens in the Secret when they age, are revoked, or name a rotated CA."""

    name: str
    now_ms: Callable[[], int]
    _issued: dict[str, str] = field(default_factory=dict, init=False)  # reused if a write fails

    async def tick(self) -> None:
        """Check the Secret, and write new tokens if needed."""
        if not self.term.state.trust.issuer:
            return
        self.period_s = PUBLISH_RETRY_S
        api = await KubernetesApi.connect(Target())
        async with contextlib.aclosing(api):
            stored = await read_tokens(api, self.name)
            stale = [role for role in ROLES if not self._is_current(stored[role], role)]
            if stale:
                tokens = {role: await self._issue(role) for role in stale}
                await api.patch("Secret", self.name, {"stringData": tokens})
                log.info("stored new join tokens in the Secret %s", self.name)
        self.period_s = CHECK_S

    def _is_current(self, token: str, role: str) -> bool:
        return is_current(token, role=role, trust=self.term.state.trust, now_ms=self.now_ms())

    async def _issue(self, role: str) -> str:
        if not self._is_current(self._issued.get(role, ""), role):
            token = Token.draw(JOIN, role=role, authority=self.term.state.trust.issuer)
            command = AddJoinToken(
                id=token.id, role=role, digest=token.digest, valid_ms=JOIN_SECRET_TOKEN_MS, uses=0
            )
            outcome = (await self.term.propose(command)).outcome
            if isinstance(outcome, Rejected):
                raise Unavailable(outcome.why)
            self._issued[role] = str(token)
        return self._issued[role]
