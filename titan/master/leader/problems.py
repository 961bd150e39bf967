"""What is wrong with the cluster's machines, as its leader sees it.

The attention list shows these problems and `AlertMonitor` reports them to channels. What the replicated
state can tell is in `titan/fsm/activity/attention.py`.
"""

from __future__ import annotations

import asyncio
import enum
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from titan.api.attention import HISTORY, RESTORED_COPY, SPLIT, AttentionKind
from titan.api.fleet import WorkerHealth
from titan.api.rules import counted
from titan.api.storage import WHOLE_CLUSTER, StorageView, nearly_full, subject_of, usage_text
from titan.consensus.api import RaftStatus, Unready
from titan.fsm.activity.attention import EVERY_NAMESPACE, Details, Finding
from titan.fsm.backups.restore_counters import age_of
from titan.fsm.channels.telling import key_of
from titan.fsm.state.model import State
from titan.ids import DEFAULT_NAMESPACE, WorkerId
from titan.limits import NOTICE_CHARS_MAX
from titan.master.leader.lost_blobs import LostBlobWatch
from titan.master.leader.services import LeaderService
from titan.master.peers.connections import Peers
from titan.master.peers.original import rival
from titan.security.install_line import FOR_PEERS
from titan.spec.notify import CERTIFICATE, DISK_FULL, MASTER_DOWN, PROBLEM, STORAGE
from titan.wire.messages import MasterInfo, OwnTrouble, Welcome
from titan.wire.own_troubles import FILES

CAPTURED_WORDS: Final = (
    "has served a restored copy of this cluster and no longer obeys this one; stop one of the two "
    "clusters, then restart the worker"
)
MASTERS_PERIOD_S: Final = 10.0  # of questions to all masters
_LAG_MS_MAX: Final = 10_000  # a voter that lacks older writes cannot stand in for another
_STATUS: Final = ("cluster", "status")
_CA: Final = ("cluster", "ca")
_STORAGE: Final = ("cluster", "storage")
_REFUSES: Final = "full, so this master refuses writes"
_FREES_SPACE: Final = (
    "free space with `titan artifacts delete KEY` or `titan cluster storage prune --older-than 1d`"
)
_OTHER_FILES: Final = "not even deletions work, so remove other files from this disk or enlarge it"


class Writes(enum.StrEnum):
    """What the masters that are down, behind or full do to writes."""

    SAFE = ""
    AT_RISK = "; one more failure loses the quorum"
    REFUSED = "; writes other than deletions are refused until it is back or a full disk has space"
    WAITING = "; writes have stopped until it is back or a lagging master has caught up"
    STALLED = "; writes have stopped until it is back or a full disk has space"


class Problem(NamedTuple):
    """`alert` is the kind of notification that it raises. `command`: arguments of `titan`."""

    kind: AttentionKind
    subject: str
    cause: str
    command: tuple[str, ...]
    alert: str = PROBLEM
    namespace: str = EVERY_NAMESPACE
    also: str = ""  # the subject that it had before more was known of it

    @property
    def about(self) -> str:
        """Names it among the alerts of its kind."""
        return alert_name(self.alert, self.kind, self.subject)


def alert_name(alert: str, kind: str, subject: str) -> str:
    """The subject, after its kind where the alert's own does not say what that is."""
    return (f"{kind} {subject}" if alert == PROBLEM else subject)[:NOTICE_CHARS_MAX]


@dataclass(eq=False, kw_only=True)
class ClusterProblems:
    """The problems of one leadership. `masters` is what the other masters last said of themselves."""

    address: str
    now_ms: Callable[[], int]
    state: Callable[[], State]
    status: Callable[[], RaftStatus]
    own: Callable[[], tuple[OwnTrouble, ...]]
    workers: Callable[[], Mapping[WorkerId, WorkerHealth]]
    storage: Callable[[], list[StorageView]]
    storage_users: Callable[[], Mapping[str, str]]  # by budget; it names other namespaces
    service_errors: Callable[[], tuple[str, ...]]
    peers: tuple[str, ...] = ()  # of this master's --peers
    captured: Callable[[], Iterable[str]] = tuple
    history: Callable[[], Iterable[tuple[str, str]]] = tuple  # of the archive: namespace and cause
    original: Callable[[], str] = str  # the address of the original that this copy holds runs for
    is_overloaded: Callable[[], bool] = bool
    is_refusing: Callable[[], bool] = bool
    lost_blobs: LostBlobWatch | None = None
    masters: list[MasterInfo] | None = None  # until they have been asked
    rival: Welcome | None = None  # a master on the other side of a split
    _since_ms: dict[tuple[AttentionKind, str], int] = field(default_factory=dict)
    _commits: deque[tuple[int, int]] = field(default_factory=deque)  # times and commit indexes

    def look(self) -> list[Problem]:
        """Each problem once: processes that share a disk or a certificate give it the same name."""
        status = self.status()
        found = [
            *self._members(status),
            *self._of_workers(),
            *self._budgets(),
            *self._of_history(),
            *self._of_lost_blobs(),
            *(_with_remedy(one, status) for one in self._disks(status)),
        ]
        unique, now_ms = {(one.kind, one.subject): one for one in found}, self.now_ms()
        self._since_ms = {key: self._since_ms.get(key, now_ms) for key in unique}
        return list(unique.values())

    def findings(self) -> list[Finding]:
        """For the attention list, each since a leader first saw it."""
        found = [_finding(one, since_ms=self._began_ms(one)) for one in self.look()]
        return found + (self.lost_blobs.findings if self.lost_blobs else [])

    def machines(self, *, only_troubled: bool = False) -> dict[str, tuple[OwnTrouble, ...]]:
        """The current masters and the online workers, each with what it reports."""
        status, known = self.status(), self.state().workers
        told = {self.address: self.own()} | {
            one.address: one.troubles for one in self.masters or ()
        }
        found = {one: told.get(one, ()) for one in (*status.voters, *status.learners)}
        for name, health in self.workers().items():
            if (health.troubles or not only_troubled) and name in known and known[name].online:
                found[name] = health.troubles
        return found

    def budgets(self) -> set[str]:
        """The subjects of all storage budgets that are set, however little is used."""
        views = self.storage()
        return {_of_budget(one, each) for one in views for each in nearly_full(one, percent=0)}

    def is_disk_short(self) -> bool:
        """Whether a master's disk, or the cluster's disk budget, is nearly full."""
        whole = (one for one in self.storage() if one.name == WHOLE_CLUSTER)
        is_low = any(one.alert == DISK_FULL for one in self._disks(self.status()))
        return is_low or any("disk" in nearly_full(one) for one in whole)

    def _began_ms(self, problem: Problem) -> int:
        seen_ms = self._since_ms[problem.kind, problem.subject]
        noted = self.state().troubles.get(key_of(problem.alert, problem.about))
        return seen_ms if noted is None else min(seen_ms, noted.since_ms)

    def _lagging(self, status: RaftStatus) -> set[str]:
        """The voters that lack a write which was committed `_LAG_MS_MAX` ago."""
        commits, now_ms = self._commits, self.now_ms()
        if not commits or now_ms - commits[-1][0] >= _LAG_MS_MAX / 10:
            commits.append((now_ms, status.commit_index))
        while len(commits) > 1 and now_ms - commits[1][0] >= _LAG_MS_MAX:
            commits.popleft()
        at_ms, index = commits[0]
        others = set(status.voters) - {self.address} if now_ms - at_ms >= _LAG_MS_MAX else set()
        return {one for one in others if status.held.get(one, index) < index}

    def _members(self, status: RaftStatus) -> Iterator[Problem]:
        up, lagging = {self.address, *status.peers_up}, self._lagging(status)
        spare = _spare(status, up - lagging)
        for address in (*status.voters, *status.learners):
            reason = status.unready.get(address, Unready.STARTING)
            if address not in up:
                cause = "down" + _writes(status, up=up, lagging=lagging) * (
                    address in status.voters
                )
                yield Problem(AttentionKind.MASTER, address, cause, _STATUS, MASTER_DOWN)
            elif address in lagging:
                cause = (
                    f"over {_LAG_MS_MAX // 1000} s behind the leader; check its network and disk"
                )
                if spare < 0 or address in status.stalled_by:
                    cause += "; writes have stopped until it has caught up"
                elif spare == 0:
                    cause += "; one more failure stops writes until it has caught up"
                yield Problem(AttentionKind.MASTER, address, cause, _STATUS)
            elif reason is not Unready.STARTING:
                cause = f"not a voter yet: {reason.words}"
                yield Problem(AttentionKind.MASTER, address, cause, _STATUS)
        if any(token.about == FOR_PEERS for token in self.state().trust.tokens.values()):
            cause = "has not joined this new cluster; if it has one already, this is a second one"
            for peer in sorted(set(self.peers) - {*status.voters, *status.learners}):
                yield Problem(AttentionKind.MASTER, peer, cause, ("tokens", "create", "master"))
        if self.rival is not None:
            yield Problem(AttentionKind.MASTER, SPLIT, self._split_words(self.rival), _STATUS)
        if leader := self.original():
            cause = (
                f"this is a restored copy, and the original was serving at {leader}; schedules and "
                "file triggers start no runs here until they are set or deployed again"
            )
            yield Problem(AttentionKind.MASTER, RESTORED_COPY, cause, _STATUS)
        if self.is_refusing() or self.is_overloaded():
            sign = "asks clients to retry" if self.is_refusing() else "stalls much of the time"
            cause = f"overloaded: it {sign}; check its CPU, memory and disk"
            yield Problem(AttentionKind.MASTER, self.address, cause, _STATUS)
        if errors := self.service_errors():
            cause = f"internal error, see its log: {', '.join(errors)}"
            yield Problem(AttentionKind.MASTER, self.address, cause, _STATUS)

    def _split_words(self, other: Welcome) -> str:
        if other.age > age_of(self.state()):
            found = f"a restored copy of this cluster serves at {other.address}"
        else:
            members = ", ".join(one.address for one in other.masters)
            found = f"the cluster that this one was restored from ({members}) serves again"
        return f"{found}; their data diverges, so stop the masters of one of the two"

    def _disks(self, status: RaftStatus) -> Iterator[Problem]:
        """Raft knows of a full disk at once; a master looks at its machine only now and then."""
        told = {
            self.address: self.own(),
            **{one.address: one.troubles for one in self.masters or ()},
        }
        for address, troubles in told.items():
            yield from (one._replace(also=address) for one in _of_machine(troubles))
        for address in status.full:
            low = [one for one in _of_machine(told.get(address, ())) if one.alert == DISK_FULL]
            yield from (one._replace(cause=f"{_REFUSES}: {one.cause}", also=address) for one in low)
            if not low:
                yield Problem(AttentionKind.DISK, address, _REFUSES, _STORAGE, DISK_FULL)

    def _of_workers(self) -> Iterator[Problem]:
        known = self.state().workers
        for one in self.captured():
            yield Problem(AttentionKind.WORKER, one, CAPTURED_WORDS, ("workers", "list"))
        for name, health in self.workers().items():
            if not (health.troubles or health.resting):
                continue
            if (worker := known.get(name)) is None or not worker.online:
                continue
            for found in _of_machine(health.troubles):
                if found.alert == DISK_FULL:
                    cause = f"{found.cause}; free up space for worker {worker.name or name}"
                    yield found._replace(cause=cause, command=("workers", "list"))
                else:
                    yield found
            if health.resting:
                cause = f"takes no jobs: {health.resting}"
                yield Problem(AttentionKind.WORKER, worker.name or name, cause, ("workers", "list"))

    def _of_history(self) -> Iterator[Problem]:
        found = [one for one in self.history() if one[1]]
        for name in dict(found):
            causes = "; ".join(cause for where, cause in found if where == name)
            subject = f"{HISTORY} of {name}" if name else HISTORY
            yield Problem(AttentionKind.STORAGE, subject, causes, _STORAGE, namespace=name)

    def _of_lost_blobs(self) -> Iterator[Problem]:
        """The total raises one alert. Like backups, it belongs to the default namespace."""
        if self.lost_blobs and (count := self.lost_blobs.count):
            cause = (
                f"no master has a good copy of {counted(count, 'file')}; copy from a backup's files/ "
                "to a master's blobs/, or upload the content again"
            )
            yield Problem(
                AttentionKind.DISK,
                "of every master",
                cause,
                ("status",),
                PROBLEM,
                DEFAULT_NAMESPACE,
            )

    def _budgets(self) -> Iterator[Problem]:
        for view in self.storage():
            namespace = EVERY_NAMESPACE if view.name == WHOLE_CLUSTER else view.name
            for resource in nearly_full(view):
                is_used_up = resource in nearly_full(view, percent=100)
                cause = usage_text(view, resource) + ("; new work is refused" if is_used_up else "")
                subject = _of_budget(view, resource)
                yield Problem(AttentionKind.STORAGE, subject, cause, _STORAGE, STORAGE, namespace)


@dataclass
class ProblemWatch(LeaderService):
    """Keeps the problems up to date while nobody asks for them."""

    peers: Peers
    problems: ClusterProblems
    period_s = 2.0
    _asked_s = float("-inf")

    async def run(self) -> None:
        """Give masters and workers time to connect to the new leader first."""
        await asyncio.sleep(self.period_s)
        await super().run()

    async def tick(self) -> None:
        """Ask the other masters, and note when each problem began."""
        now_s = asyncio.get_running_loop().time()
        if now_s - self._asked_s >= MASTERS_PERIOD_S:
            self._asked_s = now_s
            self.problems.masters = await self.peers.infos()
            status = self.problems.status()
            own = (*status.voters, *status.learners)
            down = [one for one in own if one not in (self.problems.address, *status.peers_up)]
            self.problems.rival = await rival(self.term.state, own=own, down=down)
        self.problems.look()


def _spare(status: RaftStatus, members: set[str]) -> int:
    """How many more voters than a majority are among `members`."""
    return len(members.intersection(status.voters)) - len(status.voters) // 2 - 1


def _writes(status: RaftStatus, *, up: set[str], lagging: set[str]) -> Writes:
    if status.stalled_by:
        return Writes.STALLED
    spare = _spare(status, up - lagging)
    if spare < 0 and lagging & up:
        return Writes.WAITING
    if status.full and _spare(status, up.difference(status.full)) < 0:
        return Writes.REFUSED
    return Writes.AT_RISK if spare <= 0 else Writes.SAFE


def _with_remedy(problem: Problem, status: RaftStatus) -> Problem:
    """Of a master's disk. Its command only shows what uses the space."""
    if problem.alert != DISK_FULL:
        return problem
    remedy = _OTHER_FILES if status.stalled_by else _FREES_SPACE
    return problem._replace(cause=f"{problem.cause}; {remedy}")


def _of_budget(view: StorageView, resource: str) -> str:
    return f"{resource} budget of {subject_of(view.name)}"


def _of_machine(troubles: Iterable[OwnTrouble]) -> Iterator[Problem]:
    for one in troubles:
        if one.kind == DISK_FULL:
            yield Problem(AttentionKind.DISK, one.about, one.what, _STORAGE, DISK_FULL)
        elif one.kind == FILES:
            yield Problem(AttentionKind.DISK, one.about, one.what, _STATUS)
        elif one.kind == CERTIFICATE:
            yield Problem(AttentionKind.CERTIFICATE, one.about, one.what, _CA, CERTIFICATE)
        else:
            yield Problem(AttentionKind.WORKER, one.about, one.what, ("workers", "list"))


def _finding(problem: Problem, *, since_ms: int) -> Finding:
    is_certificate = problem.kind is AttentionKind.CERTIFICATE
    cause = f"valid only {problem.cause}" if is_certificate else problem.cause
    details = Details(problem.subject, cause, problem.command, "/cluster")
    return Finding(problem.kind, problem.namespace, since_ms, lambda _: details)
