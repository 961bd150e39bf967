"""The leader says in the log what no entry tells: a master is away, jobs wait that no worker could take, a
disk is nearly full, a certificate about to expire.

Owns no state: compares what it sees with the troubles in the replicated state, and proposes what is new
and what is over. Whom that is told, and after how long, the state machine decides.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from typing import Final

from titan.api.channels import NoteTrouble
from titan.consensus.api import Raft
from titan.errors import TitanError
from titan.fsm.backups.views import plan_view
from titan.fsm.channels.telling import wanted
from titan.fsm.state.model import State
from titan.ids import DEFAULT_NAMESPACE
from titan.limits import NOTICE_CHARS_MAX
from titan.master.leader.elections import CurrentLeadership
from titan.master.leader.leadership import Leadership
from titan.master.membership.peers import Peers
from titan.master.state.replica import Replica
from titan.sched.planner import Planner
from titan.sched.unserved import unserved
from titan.spec.notify import BACKUP, CERTIFICATE, DISK_FULL, MASTER_DOWN, NO_WORKER
from titan.wire.messages import MasterInfo, OwnTrouble

log = logging.getLogger(__name__)

LOOK_PERIOD_S: Final = 2.0
MACHINES_PERIOD_S: Final = 10.0  # of questions to all masters
OF_MACHINES: Final = (DISK_FULL, CERTIFICATE)
DOWN: Final = MasterInfo(id="", address="").role  # of a master that does not answer


class Lookout:
    """A side task of every master that acts on the leader only."""

    def __init__(
        self,
        raft: Raft,
        replica: Replica,
        leadership: CurrentLeadership,
        peers: Peers,
        *,
        address: str,
        own: Callable[[], tuple[OwnTrouble, ...]],
    ) -> None:
        self._peers = peers
        self._own = own
        self._asked_s = float("-inf")
        self._raft = raft
        self._replica = replica
        self._leadership = leadership
        self._address = address

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            await asyncio.sleep(LOOK_PERIOD_S)
            led = self._leadership.current
            if led is not None and led.is_on and self._replica.state.channels:
                try:
                    await self._look(led)
                except TitanError as error:
                    log.info("trouble is noted later: %s", error)

    async def _look(self, led: Leadership) -> None:
        if self._is_asked(MASTER_DOWN):
            await self._note(led, MASTER_DOWN, self._away())
        if self._is_asked(NO_WORKER) and led.planner is not None:
            await self._note(led, NO_WORKER, _unserved(led.planner))
        if self._is_asked(BACKUP):
            await self._note(led, BACKUP, _not_made(self._replica.state))
        now_s = asyncio.get_running_loop().time()
        if now_s - self._asked_s >= MACHINES_PERIOD_S and any(map(self._is_asked, OF_MACHINES)):
            self._asked_s = now_s
            await self._look_at_machines(led)

    def _is_asked(self, kind: str) -> bool:
        """Whether a channel wants to hear of such trouble, or has heard of some that may be over."""
        state = self._replica.state
        return bool(wanted(state, kind, namespace=DEFAULT_NAMESPACE)) or bool(self._known(kind))

    def _known(self, kind: str) -> list[str]:
        """What such troubles are about."""
        troubles = self._replica.state.troubles
        return [key.partition(" ")[2] for key, one in troubles.items() if one.subject.kind == kind]

    def _away(self) -> dict[str, NoteTrouble]:
        status = self._raft.status
        here = {self._address, *status.peers_up}
        return {
            address: NoteTrouble(kind=MASTER_DOWN, about=address)
            for address in (*status.voters, *status.learners)
            if address not in here
        }

    async def _look_at_machines(self, led: Leadership) -> None:
        """Whoever is silent may know of trouble that nobody else sees: until all are heard none is over."""
        masters, heard = await self._peers.infos(), led.fleet.workers
        workers = self._replica.state.workers
        is_sure = all(one.role != DOWN for one in masters) and all(
            one in heard for one, worker in workers.items() if worker.online
        )
        told = [*self._own()]
        for info in masters:
            told += info.troubles
        for one, health in heard.items():
            told += health.troubles if one in workers else ()
        for kind in OF_MACHINES:
            found = {
                one.about: NoteTrouble(kind=kind, about=one.about, what=one.what)
                for one in told
                if one.kind == kind and 0 < len(one.about) <= NOTICE_CHARS_MAX
            }
            await self._note(led, kind, found, may_end=is_sure)

    async def _note(
        self,
        led: Leadership,
        kind: str,
        found: Mapping[str, NoteTrouble],
        *,
        may_end: bool = True,
    ) -> None:
        known = self._known(kind)
        for about in known if may_end else ():
            if about not in found:
                await led.propose(NoteTrouble(kind=kind, about=about, is_over=True))
        if wanted(self._replica.state, kind, namespace=DEFAULT_NAMESPACE):
            for about, command in found.items():
                if about not in known:
                    await led.propose(command)


def _not_made(state: State) -> dict[str, NoteTrouble]:
    """Backups that go wrong; one that does not go on is given up, and counts among them."""
    failing = {
        plan.to[:NOTICE_CHARS_MAX]: plan_view(plan).problem
        for plan in state.backups.values()
        if plan.problem
    }
    return {
        about: NoteTrouble(kind=BACKUP, about=about, what=problem)
        for about, problem in failing.items()
    }


def _unserved(planner: Planner) -> dict[str, NoteTrouble]:
    return {
        about: NoteTrouble(kind=NO_WORKER, about=about, run=job.run, job=job.job)
        for about, job in unserved(planner).items()
    }
