"""Raises the cluster's version once every master can read it; a side task that acts on the leader only.

During a rolling upgrade the leader may be newer than others. Its new commands stay out of the log until
the last voter says that it can read them: an old master that met one would have to stop. A master that was
started with --hold-version says that it reads what the cluster has now, so older ones can come back.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Callable
from typing import Final

from titan.api.cluster import RaiseVersion
from titan.consensus.api import Raft
from titan.errors import TitanError
from titan.master.leader.elections import CurrentLeadership
from titan.master.membership.peers import Peers
from titan.master.state.replica import Replica

log = logging.getLogger(__name__)

LOOK_PERIOD_S: Final = 0.25  # a new cluster takes new commands once its masters have met
FIRST_LOOKS: Final = 40  # come sooner: the first job of a new cluster waits for them
FIRST_LOOKS_PERIOD_S: Final = 0.025


class VersionUpgrade:
    """Asks the other masters what they can read."""

    def __init__(
        self,
        raft: Raft,
        replica: Replica,
        leadership: CurrentLeadership,
        peers: Peers,
        *,
        reads: Callable[[], int],
    ) -> None:
        self._reads = reads
        self._raft = raft
        self._replica = replica
        self._leadership = leadership
        self._peers = peers

    async def run(self) -> None:
        """Until cancelled."""
        for looks in itertools.count():
            if self._leadership.current is not None and self._replica.state.version < self._reads():
                try:
                    await self.raise_if_all_can()
                except TitanError as error:
                    log.info("the cluster's version stays: %s", error)
            await asyncio.sleep(FIRST_LOOKS_PERIOD_S if looks < FIRST_LOOKS else LOOK_PERIOD_S)

    async def raise_if_all_can(self) -> None:
        """Propose the newest version that every voter has just said it reads. A silent voter holds it."""
        voters = [each for each in self._raft.status.voters if each in self._peers.addresses]
        infos = await asyncio.gather(*(self._peers.info(voter) for voter in voters))
        if any(info.role == "down" for info in infos):
            return
        common = min([self._reads(), *(info.version for info in infos)])
        if common > self._replica.state.version:
            await self._leadership.need().propose(RaiseVersion(version=common))
            log.info("every master reads version %d now", common)
