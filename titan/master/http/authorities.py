"""The cluster's authorities over HTTP: which there are, who still needs an old one, and a new one."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from titan.api.authorities import AuthorityView, HurryRotation, ListAuthorities
from titan.api.rules import Can
from titan.limits import DURATION_MS_MAX
from titan.master.http.api import Api
from titan.master.http.derived import reads
from titan.master.http.endpoint import Call, Endpoint, Page, ReadQuery
from titan.wire.messages import Ok, ReplaceAuthority


class Rotation(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`replaces` is the digest of the current signing CA, or "" for any. `drop_old` retires the old
    CA without waiting for offline peers; during a rotation, it does not create another CA.
    """

    replaces: str = ""
    keep_ms: Annotated[int, msgspec.Meta(ge=0, le=DURATION_MS_MAX)] = 86_400_000
    drop_old: bool = False


async def rotate(api: Api, call: Call) -> Page[AuthorityView]:
    """Machines and people get new certificates by themselves."""
    order, trust = call.body, api.state.trust
    if not order.drop_old or len(trust.roots) < 2:
        replace = ReplaceAuthority(
            replaces=order.replaces or trust.issuer, keep_ms=order.keep_ms, who=api.who
        )
        await api.gateway.ask(replace, Ok)
    if order.drop_old:
        await api.write(HurryRotation(), key=call.idempotency_key)
    return Page(api.read(ListAuthorities()))


ENDPOINTS: Final = (
    reads("/api/v1/authorities", ListAuthorities, "List certificate authorities",
          Page[AuthorityView], ReadQuery),
    Endpoint("POST", "/api/v1/authorities/rotate", Can.MANAGE_MASTERS, rotate,
             "Rotate the certificate authority", Page[AuthorityView], body=Rotation),
)  # fmt: skip
