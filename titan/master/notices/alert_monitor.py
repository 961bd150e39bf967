"""The leader says in the log what no entry tells: a master is away, jobs wait that no worker could take, a
disk is nearly full, a certificate about to expire.

Owns no state: compares what it sees with the troubles in the replicated state, and proposes what is new
and what is over. Whom that is told, and after how long, the state machine decides.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from titan.api.channels import NoteTrouble
from titan.consensus.api import Raft
from titan.fsm.backups.views import plan_view
from titan.fsm.channels.telling import wanted
from titan.fsm.state.model import State
from titan.ids import DEFAULT_NAMESPACE
from titan.limits import NOTICE_CHARS_MAX
from titan.master.leader.services import LeaderService
from titan.master.membership.peers import Peers
from titan.sched.planner import Planner
from titan.sched.why.unserved import unserved
from titan.spec.notify import BACKUP, CERTIFICATE, DISK_FULL, MASTER_DOWN, NO_WORKER, STORAGE
from titan.wire.messages import MasterInfo, OwnTrouble

MACHINES_PERIOD_S: Final = 10.0  # of questions to all masters
OF_MACHINES: Final = (DISK_FULL, CERTIFICATE)
DOWN: Final = MasterInfo(id="", address="").role  # of a master that does not answer


@dataclass
class AlertMonitor(LeaderService):
    """Raises and resolves the alerts that channels subscribe to."""

    raft: Raft
    peers: Peers
    address: str
    own: Callable[[], tuple[OwnTrouble, ...]]
    storage_warnings: Callable[[], Mapping[str, str]] = dict
    period_s = 2.0
    _asked_s = float("-inf")

    async def run(self) -> None:
        """Give masters and workers time to connect to the new leader first."""
        await asyncio.sleep(self.period_s)
        await super().run()

    async def tick(self) -> None:
        """Check every kind of alert."""
        if not self.term.state.channels:
            return
        if self._is_asked(MASTER_DOWN):
            await self._note(MASTER_DOWN, self._away())
        if self._is_asked(NO_WORKER) and self.term.planner is not None:
            await self._note(NO_WORKER, _unserved(self.term.state, self.term.planner))
        if self._is_asked(BACKUP):
            await self._note(BACKUP, _not_made(self.term.state))
        if self._is_asked(STORAGE):
            warnings = {
                about: NoteTrouble(kind=STORAGE, about=about, what=what[:NOTICE_CHARS_MAX])
                for about, what in self.storage_warnings().items()
            }
            await self._note(STORAGE, warnings)
        now_s = asyncio.get_running_loop().time()
        if now_s - self._asked_s >= MACHINES_PERIOD_S and any(map(self._is_asked, OF_MACHINES)):
            self._asked_s = now_s
            await self._look_at_machines()

    def _is_asked(self, kind: str) -> bool:
        """Whether a channel wants to hear of such trouble, or has heard of some that may be over."""
        state = self.term.state
        return bool(wanted(state, kind, namespace=DEFAULT_NAMESPACE)) or bool(self._known(kind))

    def _known(self, kind: str) -> list[str]:
        """What such troubles are about."""
        troubles = self.term.state.troubles
        return [key.partition(" ")[2] for key, one in troubles.items() if one.subject.kind == kind]

    def _away(self) -> dict[str, NoteTrouble]:
        status = self.raft.status
        here = {self.address, *status.peers_up}
        return {
            address: NoteTrouble(kind=MASTER_DOWN, about=address)
            for address in (*status.voters, *status.learners)
            if address not in here
        }

    async def _look_at_machines(self) -> None:
        """Whoever is silent may know of trouble that nobody else sees: until all are heard none is over."""
        masters, heard = await self.peers.infos(), self.term.fleet.workers
        workers = self.term.state.workers
        is_sure = all(one.role != DOWN for one in masters) and all(
            one in heard for one, worker in workers.items() if worker.online
        )
        told = [*self.own()]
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
            await self._note(kind, found, may_end=is_sure)

    async def _note(
        self,
        kind: str,
        found: Mapping[str, NoteTrouble],
        *,
        may_end: bool = True,
    ) -> None:
        known = self._known(kind)
        for about in known if may_end else ():
            if about not in found:
                await self.term.propose(NoteTrouble(kind=kind, about=about, is_over=True))
        if wanted(self.term.state, kind, namespace=DEFAULT_NAMESPACE):
            for about, command in found.items():
                if about not in known:
                    await self.term.propose(command)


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


def _unserved(state: State, planner: Planner) -> dict[str, NoteTrouble]:
    return {
        about: NoteTrouble(kind=NO_WORKER, about=about, run=job.run, job=job.job)
        for about, job in unserved(state, planner).items()
    }
