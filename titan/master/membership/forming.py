"""`titan node --peers`: decides whether a new master creates the secure cluster or joins it.

Only the first peer creates it, and only while no other peer answers, so a lost disk does not lead to a
second cluster. Every other master needs a token, and waits until a peer can admit it.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import hmac
import time
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from titan.config import as_typed
from titan.errors import TitanError, Unavailable, UserError
from titan.files.data_folders import CREDENTIALS, NODE_WORKER
from titan.master.peers.identity import IDENTITY_FILE
from titan.master.process.config import MasterConfig
from titan.security import certificates
from titan.security.keyring import holds_authority
from titan.security.tokens import OFFLINE, Token, proof_of
from titan.wire.endpoint import ask_roots
from titan.wire.messages import Roots
from titan.wire.tls_errors import clock_is_off

_RETRY_S: Final = 0.5
_ANSWER_S: Final = 3.0

Answers = dict[str, Roots | TitanError]  # of the other peers, in their order


async def resolve(
    config: MasterConfig, *, stop: asyncio.Event, say: Callable[[str], None]
) -> MasterConfig | None:
    """Return the configuration to start with, or None if `stop` was set first. Raises `UserError`."""
    data = config.data_dir
    if (data / IDENTITY_FILE).exists():
        if not ((data / CREDENTIALS).is_dir() or holds_authority(data)):
            raise UserError(
                f"{data} belongs to a cluster without TLS",
                hint="add --insecure, or use an empty directory for a secure cluster",
            )
        return replace(config, token="")
    token, said = Token.parse(config.token) if config.token else None, set()
    while not stop.is_set():
        asked = (_ask(address, token=token) for address in config.others)
        answers = dict(zip(config.others, await asyncio.gather(*asked), strict=True))
        try:
            decided = decide(config, token=token, answers=answers, now_ms=time.time_ns() // 10**6)
        except Unavailable as cause:
            if (text := f"waiting: {cause}\nhint: {cause.hint}") not in said:
                said.add(text)
                say(text)
        else:
            _make_folders(config)
            return decided
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(stop.wait(), _RETRY_S)
    return None


def decide(
    config: MasterConfig, *, token: Token | None, answers: Answers, now_ms: int
) -> MasterConfig:
    """Return the configuration of a master without data. Raises `Unavailable` if it has to wait."""
    running = {address: one for address, one in answers.items() if isinstance(one, Roots)}
    is_first = config.listen == config.peers[0]
    if is_first and not running and (token is None or token.authority == OFFLINE):
        return replace(config, token="", tls=True, offline_token=config.token)
    if token is None:
        raise Unavailable(
            f"the cluster runs on {as_typed(running)}, and this node has no token"
            if is_first
            else "this node has no token, and only the first of --peers creates the cluster",
            hint=f"start it with --token: {as_typed(config.peers[:1])} prints that line when it "
            "creates the cluster, and `titan tokens create master` makes a token later",
        )
    if not running:
        address, failure = next(iter(answers.items()), (config.listen, "--peers names no other"))
        raise Unavailable(
            f"no other peer answers: {failure}",
            hint=f"start the node on {address}, and open that port",
        )
    address, roots = next(iter(running.items()))
    if wrong := clock_is_off(now_ms - roots.now_ms, address):
        raise Unavailable(str(wrong), hint=wrong.hint)
    if token.authority == OFFLINE:
        token = dataclasses.replace(token, authority=_proved(roots, token=token, address=address))
    return replace(config, join=tuple(running), token=str(token))


def _proved(roots: Roots, *, token: Token, address: str) -> str:
    """Return the authority of the cluster that has this token."""
    for authority in certificates.digests_of(roots.certificates):
        if hmac.compare_digest(roots.proof, proof_of(authority, token_digest=token.digest)):
            return authority
    raise Unavailable(  # A cluster that has just begun will know it in a moment.
        f"{address} does not know this token",
        hint="give all peers the same one. It ends when they have joined, or after a day; "
        "`titan tokens create master` makes another",
    )


async def _ask(address: str, *, token: Token | None) -> Roots | TitanError:
    try:
        return await ask_roots(address, timeout_s=_ANSWER_S, token_id=token.id if token else "")
    except TitanError as error:
        return error


def _make_folders(config: MasterConfig) -> None:
    """Only a node that began with the worker's folder runs jobs, so an upgrade starts no worker."""
    try:
        config.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        (config.data_dir / NODE_WORKER).mkdir(exist_ok=True)
    except OSError as error:
        raise UserError(
            f"cannot use the data directory {config.data_dir}: {error.strerror}"
        ) from None
