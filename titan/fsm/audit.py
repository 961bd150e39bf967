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
from collections.abc import Iterator
from itertools import islice, pairwise

import msgspec

from titan.api.cluster import ListOrders, OrderView
from titan.api.commands import Proposal
from titan.fsm.kernel.outcomes import Applied
from titan.fsm.namespaces.writing import namespace_for
from titan.fsm.state.model import State
from titan.fsm.state.records import AuditEntry
from titan.limits import AUDIT_CHARS_MAX, AUDIT_KEPT_PER_KIND, LIST_PAGE_MAX
from titan.spec.namespaces import plain, plain_text, qualified


def note(
    state: State,
    proposal: Proposal,
    outcome: Applied,
    *,
    index: int,
    now_ms: int,
    is_step: bool = False,
) -> None:
    """The order of `proposal` was applied; keep it if it is one for the audit."""
    for step, done in outcome.steps:
        part = msgspec.structs.replace(proposal, command=step)
        note(state, part, done, index=index, now_ms=now_ms, is_step=True)
    command = proposal.command
    rule = command.rules.audit
    if rule is None or outcome.value is False or state.version < rule.since:
        return
    if rule.when is not None and not rule.when(command, outcome):
        return
    kind, name, detail, action = [
        (text.format(cmd=command, result=outcome.value) if "{" in text else text)
        if isinstance(text, str)
        else text(command, outcome.value)
        for text in (rule.kind, rule.name, rule.detail, rule.action)
    ]
    if is_step and proposal.namespace:  # its names were qualified on the way in
        name, detail = plain_text(name, proposal.namespace), plain_text(detail, proposal.namespace)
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
        action or str(command.__struct_config__.tag),
        kind,
        _cut(name),
        _cut(detail),
    )
    ring.append(order)
    state.next_order += 1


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
