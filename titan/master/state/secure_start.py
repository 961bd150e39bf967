"""Stops a master that would serve the state of a secure cluster without authentication."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from titan.errors import Fatal
from titan.files.data_folders import KEYRING
from titan.fsm.kernel.events import AnyEvent
from titan.master.process.config import MasterConfig
from titan.master.state.replica import Replica


def guard(
    replica: Replica, config: MasterConfig, *, has_peers: Callable[[], bool], started_ms: int
) -> None:
    """Raise `Fatal` now, or from the entry that makes the state secure, before anybody reads it.

    If a peer enables TLS while this master runs, it continues until its own restart.
    """

    def check(_index: int, _events: Sequence[AnyEvent]) -> None:
        trust = replica.state.trust
        if not trust.issuer:
            return
        if not has_peers() or trust.roots[trust.issuer].added_ms < started_ms:
            raise Fatal(
                f"{config.data_dir} holds the state of a secure cluster, but not its keys",
                hint=f"restore with --recovery-key or --keyring, or copy {KEYRING} there. If the keys "
                "are lost, start with --tls and run `titan users recover`. With an external CA, "
                "pass --tls-cert. --insecure starts without authentication",
            )
        stop()

    stop = replica.listen(check)
    check(0, ())
