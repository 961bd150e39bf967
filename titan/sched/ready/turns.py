"""Fair shares: which account a run has, and the slot time of its attempts. Ranks: `accounts.py`.

Exists only while jobs of several pipelines, people or teams compete, and in the leader's memory: a new
leader begins with what runs. Never decides whether a job may start, only who is asked first.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec

from titan import limits
from titan.fsm.state.model import Run, State
from titan.ids import JobId, RunId, WorkerId
from titan.sched.hold import Hold
from titan.sched.ready.accounts import Account

Flow = tuple[str, str, str]  # team, person, pipeline
_LEAST_MS: Final = 0.001  # a turn that took no measurable time was one all the same
_OTHERS: Final = "\0"  # the account of all who find no room for one of their own


def flow_of(state: State, run: Run) -> Flow:
    """Whose turn the run takes. One that a job has started takes that job's, so nesting gains none."""
    top = run
    for _ in range(limits.ANCESTORS_SEARCHED_MAX):
        above = state.runs.get(top.parent_run or top.caller_run)
        if above is None:
            break
        top = above
    return run.namespace, top.owner, top.name


class _Charge(msgspec.Struct, eq=False):
    account: Account
    worker: WorkerId
    slots: int
    queued_ms: float  # what it is expected to take, if it was queued on its worker; else 0
    since_ms: int | None = None  # when it got its slots
    process: str = ""  # the first call of a shared process pays for its slots


class Turns:
    """The accounts of a cluster."""

    def __init__(self, state: State, *, now_ms: int) -> None:
        self.root = Account()
        self.version = 0  # changes with every rank
        self.since_ms = now_ms
        self.horizon_ms: int = limits.TURNS_HORIZON_MS_MIN
        self._state = state
        self._now_ms = self._ticked_ms = now_ms
        self._long_until_ms = 0  # when the longest job would end if it had begun again at its end
        self._count = 0
        self._unticked: list[Account] = []  # teams
        self._of_run: dict[RunId, Account] = {}  # since the last tick
        self.charges: dict[tuple[RunId, JobId], _Charge] = {}
        self._queued: dict[WorkerId, dict[_Charge, None]] = {}  # in the order in which they start
        self._sharing: dict[tuple[WorkerId, str], dict[_Charge, None]] = {}  # by process

    @property
    def live_runs(self) -> int:
        """The number of runs that can have ready jobs."""
        return len(self._state.runs) - len(self._state.over) - len(self._state.under)

    def account_of(self, run: RunId) -> Account:
        """The account of the run's pipeline."""
        found = self._of_run.get(run)
        if found is None:
            known = self._state.runs.get(run)
            flow = (_OTHERS, _OTHERS, _OTHERS) if known is None else flow_of(self._state, known)
            found = self._of_run[run] = self.open(flow)
        return found

    def team_of(self, run: RunId) -> Account:
        """The account of the run's team."""
        return self.account_of(run).path[0]

    def open(self, flow: Flow) -> Account:
        """The account of a flow, made if need be."""
        account = self.root
        for wanted in flow:
            is_team = account is self.root
            has_room = is_team or len(account.children) < limits.TURNS_INSIDE_MAX
            name = wanted if has_room or wanted in account.children else _OTHERS
            if name not in account.children:
                self._count += 1
                share = self._share_of(name) if is_team else 1
                account.children[name] = Account(account, number=self._count, share=share)
            account = account.children[name]
        return account

    def team_changed(self, name: str) -> None:
        """Its share may be another."""
        if (team := self.root.children.get(name)) is not None:
            team.share = self._share_of(name)
            self._book(team)

    def _share_of(self, name: str) -> int:
        team = self._state.teams.get(name)
        return 1 if team is None else team.share

    # --- attempts ------------------------------------------------------------------------------

    def charge(self, hold: Hold, worker: WorkerId, *, queued_ms: float = 0) -> None:
        """Count a proposal or an attempt, once. `queued_ms`: it has no slot yet, and will take so long."""
        if hold.is_lent or hold.job in self.charges or hold.job[0] not in self._state.runs:
            return
        slots = hold.need.slots or int(bool(hold.need.others))  # a card without a slot is not free
        slots *= hold.need.nodes
        charge = _Charge(self.account_of(hold.job[0]), worker, slots, queued_ms)
        self.charges[hold.job] = charge
        if hold.process:
            calls = self._sharing.setdefault((worker, hold.process), {})
            charge.slots = slots = 0 if calls else slots
            charge.process, calls[charge] = hold.process, None
        if queued_ms:
            self._queued.setdefault(worker, {})[charge] = None
        else:
            charge.since_ms = self._now_ms
        for account in charge.account.path:
            account.take_turn()
        self._book(charge.account, slots=0 if queued_ms else slots, queued=queued_ms)

    def charge_all(self, holds: Iterable[Hold], worker: WorkerId, *, slots: int) -> None:
        """Count what a worker with so many slots has when turns begin."""
        taken = 0
        for hold in holds:
            taken += 0 if hold.is_lent else hold.need.slots
            self.charge(hold, worker, queued_ms=1 if hold.is_short and taken > slots else 0)

    def discharge(self, job: tuple[RunId, JobId], *, took_us: int = 0) -> None:
        """Stop counting it. Results of queued attempts come late and in batches, so these pay what their
        worker has measured."""
        charge = self.charges.pop(job, None)
        if charge is None:
            return
        self._now_ms = max(self._now_ms, self._state.now_ms)
        held_ms = 0 if charge.since_ms is None else self._now_ms - charge.since_ms
        more = charge.slots * (took_us / 1000 - held_ms) if charge.queued_ms else 0
        for account in charge.account.path:
            account.charges -= 1
            account.clock += (more + _LEAST_MS) / account.share
        if charge.since_ms is None:
            self._leave_queue(charge, slots=0)
            return
        self._book(charge.account, slots=-charge.slots)
        self._long_until_ms = max(self._long_until_ms, self._now_ms + took_us // 1000)
        if charge.process and self._pass_on(charge):
            return
        for _ in range(charge.slots if charge.worker in self._queued else 0):
            if following := next(iter(self._queued.get(charge.worker, ())), None):
                following.since_ms = self._now_ms
                self._leave_queue(following, slots=following.slots)

    def _pass_on(self, charge: _Charge) -> bool:
        """Let another call of its process pay for the slots. Returns whether there is one."""
        calls = self._sharing[charge.worker, charge.process]
        del calls[charge]
        if not calls:
            del self._sharing[charge.worker, charge.process]
        elif charge.slots:
            heir = next(reversed(calls))
            heir.slots = charge.slots
            self._book(heir.account, slots=heir.slots)
        return bool(calls)

    def _leave_queue(self, charge: _Charge, *, slots: int) -> None:
        queued = self._queued[charge.worker]
        del queued[charge]
        if not queued:
            del self._queued[charge.worker]
        self._book(charge.account, slots=slots, queued=-charge.queued_ms)

    def _book(self, lowest: Account, *, slots: int = 0, queued: float = 0) -> None:
        self.version += 1
        for account in lowest.path:
            account.queued += queued
            account.book(now_ms=self._now_ms, horizon_ms=self.horizon_ms, slots=slots)

    # --- time ----------------------------------------------------------------------------------

    def advance(self, now_ms: int) -> None:
        """Every so often: book the time of what runs, and forget accounts that have nothing."""
        self._now_ms = max(self._now_ms, now_ms)
        if self._now_ms - self._ticked_ms < limits.TURNS_TICK_MS:
            return
        self._ticked_ms = self._now_ms
        ahead_ms = max(self._long_until_ms - self._now_ms, limits.TURNS_HORIZON_MS_MIN)
        self.horizon_ms = min(ahead_ms, limits.TURNS_HORIZON_MS_MAX)
        self.version += 1
        self._of_run.clear()
        self._tick(self.root)
        self._unticked, ticked = self._unticked or list(self.root.children.values()), 0
        while self._unticked and ticked < limits.TURNS_TICKED_MAX:
            team = self._unticked.pop()
            for parent in (*team.children.values(), team):
                ticked += len(parent.children)
                self._tick(parent)

    def _tick(self, parent: Account) -> None:
        for name, account in list(parent.children.items()):
            if account.lines or account.charges:
                account.book(now_ms=self._now_ms, horizon_ms=self.horizon_ms)
            elif self._now_ms - account.booked_ms > self.horizon_ms:  # not just between two jobs
                del parent.children[name]
        if len(parent.children) > 1:
            parent.forgive()
