"""A master's files are deleted, damaged or made unreadable, and nobody tells it.

As in TigerBeetle's simulator, a fault spares the other copies, so the cluster must heal every one.
"""

from __future__ import annotations

import math
import random
from typing import TYPE_CHECKING, Final

from tests.master.stored_blobs import FAULTS, damage, good_digests_in
from tests.sim.faults.base import Hurting, Kind
from tests.sim.faults.members import VOTERS_MIN
from titan.master.blobs.packs import Packs

if TYPE_CHECKING:
    from tests.sim.hosts import MasterHost
    from tests.sim.world import World

_NAMES: Final = ("deleted", "unreadable", "damaged")


class Blobs(Hurting):
    """`spoiled` has the host and the digest of every copy that was made bad."""

    def __init__(self, world: World, rng: random.Random) -> None:
        super().__init__(world, rng)
        self.spoiled: set[tuple[str, str]] = set()

    def kinds(self) -> tuple[Kind, ...]:
        return (Kind(8, self.spoil_blob),)

    def spoil_blob(self) -> str | None:
        victim = self.leader_or_any()
        is_changing = self.world.faults.members.subject is not None
        if victim.master is None or is_changing or len(self.world.voters()) < VOTERS_MIN:
            return None
        safe = set.intersection(*(good_digests_in(one.folder) for one in self.world.masters))
        if not (safe := safe & _kept_by(victim)):
            return None
        digest, packs = (
            self.rng.choice(sorted(safe)),
            Packs(victim.folder / "blobs", is_read_only=True),
        )
        name, fault = self.rng.choice(list(zip(_NAMES, FAULTS, strict=True)))
        hit = {digest}
        if fault is not damage and (pack := packs.path_of(digest)):
            hit = {one for one in packs.older_than(math.inf) if packs.path_of(one) == pack}
        if not hit <= safe:
            name, fault, hit = "damaged", damage, {digest}
        fault(victim.folder, digest)
        self.spoiled |= {(victim.name, one) for one in hit}
        self.world.happened(f"blob {name}")
        return f"{victim.name} {digest[:8]} {name}, {len(hit)} in all"

    def unhealed(self, master: MasterHost) -> list[str]:
        """Return the spoiled blobs of which this master still needs a good copy."""
        due = {digest for host, digest in self.spoiled if host == master.name} & _kept_by(master)
        return sorted(due and due - good_digests_in(master.folder))


def _kept_by(master: MasterHost) -> set[str]:
    assert master.master is not None
    return {digest for digest, blob in master.master.replica.state.blobs.items() if blob.holders}
