"""A restored master must not take the address of a master whose cluster is still serving.

Workers and clients would accept it as their leader, and two clusters would run the same jobs.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from typing import Final

from titan.errors import TitanError, UserError
from titan.master.membership.identity import Identity
from titan.wire.endpoint import dial, trusting_anybody
from titan.wire.handler import Refusing
from titan.wire.messages import ROLE_CLIENT, ROLE_JOINER, Hello

_TIMEOUT_S: Final = 2.0


async def check_it_is_gone(identity: Identity) -> None:
    """Raises `UserError` if another master of the original cluster has a leader."""
    found = await asyncio.gather(*(_leader_at(one, identity) for one in identity.original))
    if leader := next(filter(None, found), ""):
        raise UserError(
            f"the cluster that this one was restored from is still serving, led by {leader}, "
            f"and its workers and clients know the address {identity.address}",
            hint=f"to replace one master, run `titan cluster remove {identity.address}` and start it "
            f"with an empty directory and --join {leader}; for a drill, restore with another "
            "--listen; to go back to the backup, first stop all other masters",
        )


async def _leader_at(address: str, identity: Identity) -> str:
    for role, tls in ((ROLE_JOINER, trusting_anybody()), (ROLE_CLIENT, None)):
        with contextlib.suppress(TitanError, ssl.SSLError):
            hello = Hello(role=role)
            connection = await dial(address, hello, Refusing(), timeout_s=_TIMEOUT_S, tls=tls)
            connection.close()
            welcome = connection.welcome
            is_same = welcome.cluster_id == identity.cluster_id
            return welcome.leader if is_same and welcome.leader != identity.address else ""
    return ""
