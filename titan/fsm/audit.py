"""Who did what: orders that people and their programs have given, and that took effect.

Noted while the order itself is applied, so that nothing more enters the log; orders about the masters are
no commands, and the leader proposes a note of each. Each kind of object has a ring of its own: a program
that writes keys all day does not push out who drained a worker. What else the leader proposes and what
tasks do is not noted, nor what only programs ask of one another (locks, signals taken, parts of
submissions). `who` is what the client says of itself: a claim, no proof.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable, Iterator
from itertools import islice, pairwise
from typing import Any, Final, TypeAlias

from titan.api import coordination as kv
from titan.api import schedules
from titan.api.authorities import HurryRotation, RotateAuthority
from titan.api.backups import DropBackups, PlanBackups
from titan.api.base import Command
from titan.api.budgets import SetBudget
from titan.api.channels import RemoveChannel, SetChannel, TryChannel
from titan.api.cluster import ListOrders, NoteOrder, OrderView, SetRetention
from titan.api.commands import Proposal
from titan.api.coordination import KvWrite, SendSignal
from titan.api.files import DeleteArtifact, PublishArtifact
from titan.api.gates import DecideGate
from titan.api.mutations import MutateRun
from titan.api.namespaces import RemoveNamespace
from titan.api.notes import AddNote, RemoveNote
from titan.api.pauses import PauseRun, PauseStarts
from titan.api.pipelines import DeletePipeline, SavePipeline, SubmitSaved
from titan.api.runs import AddJobs, CancelJob, CancelRun, RetryJob, SubmitRun
from titan.api.secrets import FinishRotation, KeepSecret, RemoveSecret
from titan.api.security import (
    AddAccessToken,
    AddJoinToken,
    Bar,
    RemoveUser,
    RevokeAccessToken,
    RevokeJoinToken,
    SetUser,
)
from titan.api.services import DeployServices, StopService
from titan.api.sign_in import AdmitPerson, RemoveSignIn, SetSignIn
from titan.api.teams import RemoveTeam, SetTeam
from titan.api.triggers import DeleteTrigger, PauseTrigger, SetTriggers, TakeEvent
from titan.api.workers import RecordLaunch, RemovePool, SetPool, SetWorkerMode
from titan.fsm.kernel.outcomes import Applied
from titan.fsm.namespaces.writing import namespace_for
from titan.fsm.state.model import State
from titan.fsm.state.records import AuditEntry
from titan.limits import AUDIT_CHARS_MAX, AUDIT_KEPT_PER_KIND, LIST_PAGE_MAX
from titan.spec.namespaces import plain, qualified
from titan.spec.sharing import written_amounts
from titan.spec.version_gates import Since

DRAFTS: Final = "titan/drafts/"  # what the dashboard saves by itself while somebody draws
_ONLY_WITH_EVENTS: Final = (SubmitRun, SubmitSaved, DeployServices, DecideGate, AdmitPerson)

About: TypeAlias = tuple[str, str, str]  # kind of the object, its name, a detail
_Teller: TypeAlias = Callable[[Any, Any], About]


def note(state: State, proposal: Proposal, outcome: Applied, *, index: int, now_ms: int) -> None:
    """The order of `proposal` was applied; keep it if it is one for the audit."""
    command = proposal.command
    tell = _TELLERS.get(type(command))
    if tell is None or outcome.value is False or state.version < Since.AUDIT:
        return
    if not outcome.events and isinstance(command, _ONLY_WITH_EVENTS):
        return
    if isinstance(command, TakeEvent) and (not outcome.value[1] or outcome.value[3]):
        return  # it has started nothing, or that was noted when it first came
    kind, name, detail = tell(command, outcome.value)
    if name.startswith(DRAFTS) and kind == "key":
        return
    if proposal.namespace:
        kind = qualified(namespace_for(state, proposal), kind)
    ring = state.orders.get(kind)
    if ring is None:
        ring = state.orders[kind] = deque(maxlen=AUDIT_KEPT_PER_KIND)
    order = AuditEntry(
        state.next_order,
        index,
        now_ms,
        proposal.who,
        _action(command),
        kind,
        _cut(name),
        _cut(detail),
    )
    ring.append(order)
    state.next_order += 1


def _action(command: Command) -> str:
    """The command's tag, but where one command is two orders to people."""
    if isinstance(command, schedules.PauseSchedule) and not command.is_paused:
        return "schedule.resume"
    if isinstance(command, PauseTrigger) and not command.is_paused:
        return "trigger.resume"
    if isinstance(command, PauseRun) and not command.is_paused:
        return "run.resume"
    if isinstance(command, PauseStarts):
        return "pause.set" if command.is_paused else "pause.end"
    if isinstance(command, DecideGate):
        return f"gate.{command.decision}"
    if isinstance(command, NoteOrder):
        return command.action
    return str(type(command).__struct_config__.tag)


def _cut(text: str) -> str:
    return text if len(text) <= AUDIT_CHARS_MAX else text[: AUDIT_CHARS_MAX - 1] + "…"


def take_back(state: State, orders: list[AuditEntry]) -> None:
    """Orders out of a snapshot, in their order."""
    for order in orders:
        ring = state.orders.setdefault(order.kind, deque(maxlen=AUDIT_KEPT_PER_KIND))
        ring.append(order)
        state.next_order = max(state.next_order, order.number + 1)


def list_orders(state: State, query: ListOrders) -> list[OrderView]:
    """Answers `ListOrders`."""
    wanted = (order for order in _newest_first(state, query) if _is_wanted(order, query))
    limit = max(1, min(query.limit, LIST_PAGE_MAX))
    return [
        OrderView(
            number=order.number,
            index=order.index,
            at_ms=order.at_ms,
            who=order.who,
            action=order.action,
            kind=plain(order.kind),
            object=order.object,
            detail=order.detail,
        )
        for order in islice(wanted, limit)
    ]


def _newest_first(state: State, query: ListOrders) -> Iterator[AuditEntry]:
    rings = [reversed(ring) for kind, ring in state.orders.items() if query.kind in ("", kind)]
    return heapq.merge(*rings, key=lambda order: -order.number)


def _is_wanted(order: AuditEntry, query: ListOrders) -> bool:
    return (
        (not query.before or order.number < query.before)
        and query.who.lower() in order.who.lower()
        and query.object.lower() in order.object.lower()
        and query.action in ("", order.action)
        and query.since_ms <= order.at_ms
        and (not query.until_ms or order.at_ms < query.until_ms)
    )


def _many(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"


def _retention(cmd: SetRetention) -> str:
    fields = (
        ("runs", cmd.runs_max),
        ("jobs", cmd.jobs_max),
        ("for ms", cmd.keep_ms),
        ("files for ms", cmd.lease_ms),
    )
    return ", ".join(f"{name} {value}" for name, value in fields if value is not None)


def _submitted(cmd: SubmitRun, _: Any) -> About:
    more = "more than " if cmd.parts else ""
    return "run", cmd.run, f"{cmd.name}: {more}{_many(len(cmd.jobs), 'job')}"


def _saved(cmd: SubmitSaved, run: Any) -> About:
    return "run", str(run or cmd.run), f"pipeline {cmd.name}"


def _mutated(cmd: MutateRun, _: Any) -> About:
    kinds: dict[str, int] = {}
    for edit in cmd.edits:
        kind = str(type(edit).__struct_config__.tag)
        job = getattr(edit, "job", "")
        text = f"{kind} {job}" if job else kind
        kinds[text] = kinds.get(text, 0) + 1
    first = ", ".join(islice(kinds, 5)) + (" …" if len(kinds) > 5 else "")
    return "run", cmd.run, f"{first} ({cmd.note})" if cmd.note else first


def _gate(cmd: DecideGate, _: Any) -> About:
    comment = f": {cmd.comment}" if cmd.comment else ""
    return "gate", f"{cmd.run}/{cmd.gate}", f"by {cmd.by}{comment}"


def _mode(cmd: SetWorkerMode, _: Any) -> About:
    limit = "" if cmd.timeout_ms is None else f" within {cmd.timeout_ms} ms"
    return "worker", cmd.worker, f"{cmd.mode}{limit}"


def _deployed(cmd: DeployServices, _: Any) -> About:
    return "service", ", ".join(job.id for job in cmd.jobs[:8]), f"run {cmd.run}"


def _pool(cmd: SetPool, value: Any) -> About:
    return "pool", cmd.name, f"{value}: {cmd.workers_min} to {cmd.workers_max} workers"


def _team(cmd: SetTeam, _: Any) -> About:
    parts = [] if cmd.share is None else [f"share {cmd.share}"]
    if cmd.quota is not None:
        amounts = ",".join(f"{name}={most}" for name, most in written_amounts(cmd.quota).items())
        parts.append(f"quota {amounts or 'none'}")
    return "team", cmd.name, ", ".join(parts)


def _pause(cmd: schedules.PauseSchedule, _: Any) -> About:
    return "schedule", cmd.name, ""


def _set_schedule(cmd: schedules.SetSchedule, _: Any) -> About:
    spec = cmd.spec
    return "schedule", cmd.name, f"{cmd.pipeline} at {spec.cron} {spec.timezone}"


def _kept(cmd: KeepSecret, what: str) -> About:
    patterns = "" if cmd.allowed is None else f", for {', '.join(cmd.allowed) or 'all'}"
    return "secret", cmd.name, f"{what}{patterns}"


def _key(cmd: KvWrite, _: Any) -> About:
    return "key", cmd.key, ""


_TELLERS: Final[dict[type[Command], _Teller]] = {
    SubmitRun: _submitted,
    SubmitSaved: _saved,
    AddJoinToken: lambda cmd, _: ("token", cmd.id, f"for a {cmd.role}"),
    RevokeJoinToken: lambda cmd, _: ("token", cmd.id, ""),
    SetUser: lambda cmd, _: ("user", cmd.name, cmd.role or "changed"),
    RemoveUser: lambda cmd, _: ("user", cmd.name, "removed"),
    AddAccessToken: lambda cmd, _: ("token", cmd.id, f"for {cmd.owner}"),
    RevokeAccessToken: lambda cmd, _: ("token", cmd.id, ""),
    RotateAuthority: lambda cmd, _: ("authority", cmd.digest[:12], "signs from now on"),
    HurryRotation: lambda *_: ("authority", "the old ones", "wait for nobody who is away"),
    Bar: lambda cmd, _: ("machine", cmd.holder, "let in again" if cmd.lift else "shut out"),
    KeepSecret: _kept,
    FinishRotation: lambda _, count: ("secret", "all", f"{_many(count, 'secret')} by a new key"),
    RemoveNamespace: lambda cmd, _: ("cluster", f"namespace {cmd.name}", "removed"),
    RemoveSecret: lambda cmd, _: ("secret", cmd.name, ""),
    SetChannel: lambda cmd, what: ("channel", cmd.name, what),
    TryChannel: lambda cmd, _: ("channel", cmd.name, "tried"),
    PlanBackups: lambda cmd, what: ("cluster", "backups", f"{what}: in {cmd.to}"),
    DropBackups: lambda cmd, _: ("cluster", "backups", f"no more in {cmd.to}"),
    RemoveChannel: lambda cmd, _: ("channel", cmd.name, "removed"),
    SetSignIn: lambda cmd, _: ("user", "everybody", f"signs in by {cmd.provider.issuer}"),
    RemoveSignIn: lambda _, __: ("user", "everybody", "signs in by no provider"),
    AdmitPerson: lambda cmd, name: ("user", name, f"let in as {cmd.role or 'before'}"),
    AddJobs: lambda cmd, _: ("run", cmd.run, f"add {_many(len(cmd.jobs), 'job')}"),
    CancelRun: lambda cmd, _: ("run", cmd.run, ""),
    AddNote: lambda cmd, number: ("run", cmd.run, f"note {number}"),
    RemoveNote: lambda cmd, _: ("run", cmd.run, f"note {cmd.number}"),
    PauseRun: lambda cmd, _: ("run", cmd.run, cmd.reason),
    PauseStarts: lambda cmd, _: (
        ("pipeline", cmd.pipeline, cmd.reason) if cmd.pipeline else ("cluster", "runs", cmd.reason)
    ),
    CancelJob: lambda cmd, _: ("job", f"{cmd.run}/{cmd.job}", ""),
    RetryJob: lambda cmd, _: ("job", f"{cmd.run}/{cmd.job}", ""),
    MutateRun: _mutated,
    SendSignal: lambda cmd, _: ("signal", f"{cmd.run}/{cmd.job}".rstrip("/"), cmd.name),
    DecideGate: _gate,
    SetTeam: _team,
    RemoveTeam: lambda cmd, _: ("team", cmd.name, "removed"),
    SetWorkerMode: _mode,
    SetPool: _pool,
    RemovePool: lambda cmd, _: ("pool", cmd.name, ""),
    RecordLaunch: lambda cmd, value: ("pool", cmd.pool, f"launch {value}"),
    DeployServices: _deployed,
    StopService: lambda cmd, _: ("service", cmd.job, f"run {cmd.run}"),
    PublishArtifact: lambda cmd, _: ("artifact", cmd.key, cmd.name),
    DeleteArtifact: lambda cmd, _: ("artifact", cmd.key, ""),
    SavePipeline: lambda cmd, value: ("pipeline", cmd.name, f"version {value}"),
    DeletePipeline: lambda cmd, value: ("pipeline", cmd.name, _many(int(value or 0), "version")),
    SetBudget: lambda cmd, _: ("budget", cmd.budget, ""),
    NoteOrder: lambda cmd, _: ("master", cmd.master, cmd.detail),
    SetRetention: lambda cmd, _: ("cluster", "retention", _retention(cmd)),
    schedules.SetSchedule: _set_schedule,
    schedules.DeleteSchedule: lambda cmd, _: ("schedule", cmd.name, ""),
    schedules.PauseSchedule: _pause,
    schedules.TriggerSchedule: lambda cmd, value: ("schedule", cmd.name, f"{value[0]} {value[1]}"),
    schedules.BackfillSchedule: lambda cmd, _: ("schedule", cmd.name, f"{cmd.from_ms} to {cmd.until_ms}"),
    SetTriggers: lambda cmd, names: ("trigger", cmd.pipeline, f"has {', '.join(names) or 'none'}"),
    PauseTrigger: lambda cmd, _: ("trigger", cmd.name, ""),
    DeleteTrigger: lambda cmd, _: ("trigger", cmd.name, ""),
    TakeEvent: lambda cmd, value: ("trigger", cmd.name, f"{value[0]} {value[1]}"),
    kv.KvPut: _key,
    kv.KvDelete: _key,
    kv.KvCas: _key,
    kv.KvIncr: _key,
    kv.KvSetAdd: _key,
    kv.KvSetRemove: _key,
}  # fmt: skip


def validate_orders(state: State) -> None:
    """Each kind within its bounds, in order, with numbers that were drawn."""
    for kind, ring in state.orders.items():
        assert 0 < len(ring) <= AUDIT_KEPT_PER_KIND, f"{len(ring)} orders about {kind}"
        for order in ring:
            assert order.kind == kind, f"{order} is filed under {kind}"
            assert order.who, f"{order} was given by nobody"
            assert len(order.object) <= AUDIT_CHARS_MAX, f"{order} has a long name"
        for before, after in pairwise(ring):
            assert before.number < after.number, f"{after} comes before {before}"
    newest = max((ring[-1].number for ring in state.orders.values()), default=0)
    assert state.next_order == newest + 1, f"order {newest} is followed by {state.next_order}"
