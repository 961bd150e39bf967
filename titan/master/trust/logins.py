"""Requests from callers without a certificate: join tokens, passwords and single sign-on."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from titan.config import split_address
from titan.errors import Conflict
from titan.master.peers.forwarding import LeaderForwarding
from titan.wire.connection import Connection
from titan.wire.handler import Refusing
from titan.wire.messages import (
    BeginSignIn,
    Enroll,
    FinishSignIn,
    GetRoots,
    Message,
    PasswordLogin,
    Renew,
    Roots,
)

if TYPE_CHECKING:
    from titan.master.sign_in.service import SignIns
    from titan.master.trust.tls import Security


def need_sign_ins(sign_ins: SignIns | None) -> SignIns:
    """Return `sign_ins`, or raise `Conflict` in an open cluster."""
    if sign_ins is None:
        raise Conflict(
            "this cluster is insecure: authentication is disabled",
            hint="a cluster is secure when its first master listens on a non-loopback address or "
            "uses --tls",
            reason="not_safe",
        )
    return sign_ins


class JoinerHandler(Refusing):
    """Serves a caller that has no certificate yet, or renews one."""

    def __init__(
        self, security: Security, routes: LeaderForwarding, *, now_ms: Callable[[], int]
    ) -> None:
        self._security = security
        self._routes = routes
        self._now_ms = now_ms

    def on_call(self, connection: Connection, message: Message) -> Awaitable[Message] | Message:
        """Serve a call."""
        match message:
            case GetRoots():
                return Roots(
                    certificates=self._security.vouched_roots(),
                    now_ms=self._now_ms(),
                    proof=self._security.proof_for(message.token_id),
                )
            case Enroll():
                return self._routes.at_leader(message, self._security.enrolled)
            case BeginSignIn() | FinishSignIn():
                return need_sign_ins(self._security.sign_ins).serve(message)
            case PasswordLogin():
                return self._security.log_in(message, address=split_address(connection.remote)[0])
            case Renew():
                return self._security.renewed(connection, message)
        return super().on_call(connection, message)
