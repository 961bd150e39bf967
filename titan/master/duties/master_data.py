"""Keeps the jobs of everybody but admins away from the data of a secure cluster's masters.

The state records where the masters keep it, so that a master that is down still counts. Each worker looks
there when it registers (`titan/exec/host/master_data.py`), and `JoinWorker` then takes the jobs of others
from it. So when a master joins or an admin is demoted, the workers concerned only have to register again.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from titan import limits
from titan.api.security import NoteMasterData
from titan.errors import ConnectionLost, TitanError
from titan.fsm.rules.worker_policies import excluded_attempts
from titan.master.leader.services import RETRY_S, LeaderService
from titan.master.leader.worker_sessions import WorkerSession
from titan.master.peers.connections import Peers
from titan.master.process.slices import in_slices
from titan.wire.messages import MasterInfo

ASK_EVERY_S: Final = 10.0  # a master may restart with its data in another place
_LOOKS_AT_ONCE: Final = 64


@dataclass
class MasterDataGuard(LeaderService):
    """`own` describes this master."""

    peers: Peers
    own: Callable[[], MasterInfo]
    period_s = 0.25
    _settled: dict[str, bytes] | None = None  # the masters for which all workers have looked

    async def tick(self) -> None:
        """Follow the masters, and review the workers: all of them only after a change of masters."""
        state = self.term.state
        if state.version < NoteMasterData.since:
            return
        for address in ("", *self.peers.addresses):
            if address not in self.tasks:
                self.spawn(address, self._note(address))
        master_data, is_settled = state.trust.master_data, True
        is_new = master_data != self._settled
        due = [one for one in self.term.sessions if is_new or one.admins_only]
        async for sessions in in_slices(due, size=limits.WORKERS_PER_TURN):
            for session in sessions:
                is_settled &= self._review(session)
        if is_settled:
            self._settled = master_data

    async def _note(self, address: str) -> None:
        info = None
        with contextlib.suppress(TitanError):
            info = await self.peers.info(address) if address else self.own()
            if info.data_path and self.term.state.trust.master_data.get(info.id) != info.data_path:
                await self.commit(NoteMasterData(master=info.id, path=info.data_path))
        await asyncio.sleep(ASK_EVERY_S if info and info.id else RETRY_S)

    def _review(self, session: WorkerSession) -> bool:
        """Start what the worker has to do. Return whether that is nothing."""
        state = self.term.state
        worker = state.workers.get(session.worker)
        if worker is None or session.connection is None or not session.is_open:
            return False
        has_excluded = worker.admins_only and excluded_attempts(state, worker)
        if has_excluded or worker.admins_only != session.admins_only:
            session.connection.close(ConnectionLost("the jobs that it may run have changed"))
            return False
        if session.has_looked_at(state.trust.master_data):
            return True
        if session not in self.tasks and len(self.tasks) < _LOOKS_AT_ONCE:
            self.spawn(session, self._look(session))
        return False

    async def _look(self, session: WorkerSession) -> None:
        with contextlib.suppress(TitanError):  # A later tick asks again.
            await session.look_at(self.term.state.trust.master_data)
