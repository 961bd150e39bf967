"""A line of ready jobs in which teams, their people and their pipelines take turns within a priority.

A tree with the shape of the accounts and a `PriorityLine` at each leaf. Ranks change all the time, so
nothing is kept sorted by them: a look compares the siblings that wait here, however many jobs they have.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator
from operator import attrgetter
from typing import Final

from titan.sched.ready.accounts import Account
from titan.sched.ready.priority_line import PriorityLine, ReadyJob
from titan.sched.ready.turns import Turns

_TURN: Final = attrgetter("urgency", "account.rank", "account.number")
_RANK: Final = attrgetter("rank", "number")
_URGENCY: Final = attrgetter("urgency")


class _Branch:
    __slots__ = ("account", "branches", "parent", "urgency")

    def __init__(self, account: Account, parent: _Branch | None, *, urgency: int) -> None:
        self.account = account
        self.parent = parent
        self.urgency = urgency  # of the most urgent entry below, which may be stale
        self.branches: dict[Account, _Branch] = {}


class FairLine:
    """Entries, live and stale; it drops stale ones by itself."""

    __slots__ = ("_chosen", "_is_live", "_lines", "_root", "_turns", "_version", "length")

    def __init__(self, turns: Turns, *, is_live: Callable[[ReadyJob], bool]) -> None:
        self.length = 0
        self._turns = turns
        self._is_live = is_live
        self._root = _Branch(turns.root, None, urgency=0)
        self._lines: dict[_Branch, PriorityLine] = {}  # of the leaves
        self._chosen: _Branch | None = None  # the leaf whose turn it was at `_version`
        self._version = -1

    def adopt(self, line: PriorityLine, account: Account) -> None:
        """Begin with a whole line of one account."""
        self._lines[self._leaf(account, urgency=line.first().urgency)] = line
        self.length = line.length

    def add(self, entry: ReadyJob) -> bool:
        """Let an entry stand in line; whether it may be the first."""
        leaf = self._leaf(self._turns.account_of(entry.run), urgency=entry.urgency)
        if leaf not in self._lines:
            self._lines[leaf] = PriorityLine()
        self.length += 1
        self._lines[leaf].add(entry)
        return True

    def first(self) -> ReadyJob:
        """The live entry whose turn it is; there has to be one."""
        return self._lines[self._choose()].first()

    def standing(self) -> tuple[tuple[float, ...], ReadyJob]:
        """Return the priority and ranks of that entry, and the entry. Lines compare by these."""
        leaf = self._choose()
        ranks: tuple[float, ...] = (leaf.urgency,)
        for account in leaf.account.path:
            ranks += account.rank, account.number
        return ranks, self._lines[leaf].first()

    @staticmethod
    def in_order(lines: list[FairLine]) -> Iterator[ReadyJob]:
        """Yield the first entry of each of the most urgent lines, by their standing.

        It descends the accounts, so it reads the entries of one only when its turn has come.
        """
        left = {line._root: line for line in lines}
        urgency = min(map(_URGENCY, left))
        for leaves in _leaves_in_order(lines[0]._turns.root, left, urgency=urgency):
            heap = [
                (left[root]._lines[leaf].first(), at, root)
                for at, (root, leaf) in enumerate(leaves.items())
            ]
            heapq.heapify(heap)
            while heap:
                first, at, root = heapq.heappop(heap)
                if left[root]._is_live(first):
                    del left[root]
                    yield first
                elif (live := left[root]._first_at(leaves[root])) and live.urgency == urgency:
                    heapq.heappush(heap, (live, at, root))

    def _first_at(self, leaf: _Branch) -> ReadyJob | None:
        if leaf in self._lines:
            self._drop_stale(leaf)
        return self._lines[leaf].first() if leaf in self._lines else None

    def has_team(self, team: str) -> bool:
        """Whether the team has entries here, including stale ones."""
        return self._turns.root.children.get(team) in self._root.branches

    def samples(self, is_live: Callable[[ReadyJob], bool]) -> list[ReadyJob]:
        """One live entry of each account. Changes nothing."""
        return [entry for line in self._lines.values() for entry in line.samples(is_live)]

    def keep(self, is_wanted: Callable[[ReadyJob], bool]) -> None:
        """Remove the entries that are not wanted."""
        for leaf, line in list(self._lines.items()):
            line.keep(is_wanted)
            self._refresh(leaf)
        self.length = sum(line.length for line in self._lines.values())

    def _leaf(self, lowest: Account, *, urgency: int) -> _Branch:
        branch = self._root
        branch.urgency = min(branch.urgency, urgency) if branch.branches else urgency
        for account in lowest.path:
            if account not in branch.branches:
                branch.branches[account] = _Branch(account, branch, urgency=urgency)
                account.start_waiting(self._root, branch=branch.branches[account])
                self._chosen = None
            branch = branch.branches[account]
            if urgency < branch.urgency:
                branch.urgency, self._chosen = urgency, None
        return branch

    def _choose(self) -> _Branch:
        while True:
            if self._chosen is not None:
                self._drop_stale(self._chosen)
            if self._chosen is not None and self._version == self._turns.version:
                return self._chosen
            branch = self._root
            while branch.branches:
                branch = min(branch.branches.values(), key=_TURN)
            self._chosen, self._version = branch, self._turns.version

    def _drop_stale(self, leaf: _Branch) -> None:
        line = self._lines[leaf]
        while line.length:
            first = line.first()
            if self._is_live(first):
                if first.urgency == leaf.urgency:
                    return
                break
            line.drop(first)
            self.length -= 1
        self._refresh(leaf)

    def _refresh(self, leaf: _Branch) -> None:
        """The leaf has lost entries: cut off what is empty, and find the urgencies above it anew."""
        self._chosen = None
        if self._lines[leaf].length:
            leaf.urgency = self._lines[leaf].first().urgency
        else:
            del self._lines[leaf]
        branch = leaf
        while branch.parent is not None:
            if branch.branches:
                branch.urgency = min(map(_URGENCY, branch.branches.values()))
            elif branch not in self._lines:
                del branch.parent.branches[branch.account]
                branch.account.stop_waiting(self._root)
            branch = branch.parent
        branch.urgency = min(map(_URGENCY, branch.branches.values()), default=0)


def _leaves_in_order(
    parent: Account, lines: dict[_Branch, FairLine], *, urgency: int
) -> Iterator[dict[_Branch, _Branch]]:
    """For each lowest account, yield its leaves of this urgency in these lines. All are keyed by root."""
    for account in sorted(parent.waiting, key=_RANK):
        own = account.lines
        shared = (
            filter(lines.__contains__, own)
            if len(own) < len(lines)
            else filter(own.__contains__, lines)
        )
        roots = (root for root in shared if own[root].urgency == urgency)
        if not account.children:
            yield {root: own[root] for root in roots}
        elif any(roots):
            yield from _leaves_in_order(account, lines, urgency=urgency)
