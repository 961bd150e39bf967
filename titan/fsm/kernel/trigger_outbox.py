"""Queues cluster events, such as ended runs and changed keys, for the triggers that wait for them.

Noted while it is applied, so no failover loses any. The leader then looks at it, asks the condition of the
trigger and proposes `TakeEvent` (`titan/master/duties/event_triggers.py`): so expressions over large
outputs hold up no entry. Each write to a key is an event with its own value. A full trigger refuses further
writes. Ends of runs and expiries cannot be refused, and are bounded by the runs and keys that exist.
"""

from __future__ import annotations

from collections.abc import Iterator
from fnmatch import fnmatchcase

from titan.fsm.kernel.events import TriggerChanged
from titan.fsm.kernel.handlers import Turn
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.state.model import Run, State
from titan.fsm.state.triggers import KeyWrite, Trigger, Waiting
from titan.limits import TRIGGER_WAITING_MAX, TRIGGER_WRITES_BYTES_MAX, TRIGGER_WRITES_MAX
from titan.spec.namespaces import namespace_of, plain
from titan.spec.triggers import KEY, PIPELINE
from titan.spec.version_gates import Since

INSIDE = (PIPELINE, KEY)


def run_ended(turn: Turn, run: Run) -> None:
    """Queue the end of a run for the triggers that follow it."""
    for trigger in followers(turn.state, run):
        _keep(turn, trigger, run.id, hops=run.hops)


def followers(state: State, run: Run) -> Iterator[Trigger]:
    """Yield the triggers that follow the run's end. A saved pipeline may start others, but not itself."""
    if run.pipeline and not run.parent_run:
        for trigger in _for(state, PIPELINE, run.pipeline, namespace=run.namespace):
            if plain(trigger.pipeline) != run.pipeline:
                yield trigger


def why_not_written(state: State, key: str) -> Rejected | None:
    """Refuse a write for which a trigger has no room. A commit that finds room is taken whole."""
    if not state.listening:
        return None
    for trigger in _for(state, KEY, plain(key), namespace=namespace_of(key)):
        count = len(trigger.writes)
        if count >= TRIGGER_WRITES_MAX or trigger.writes_bytes >= TRIGGER_WRITES_BYTES_MAX:
            why = f"trigger '{plain(trigger.name)}' already has {count} pending writes"
            return Rejected("trigger_full", why)
    return None


def key_changed(turn: Turn, key: str, *, member: str | None = None) -> None:
    """Queue an event for the triggers on a key that was written, deleted or has expired."""
    if not turn.state.listening:
        return
    item = turn.state.kv.get(key)
    value = None if item is None or member is not None else item.value
    flags = {"is_deleted": item is None, "is_binary": item is not None and item.binary}
    write = KeyWrite(key=plain(key), value=value, member=member, **flags)
    for trigger in _for(turn.state, KEY, write.key, namespace=namespace_of(key)):
        subject = write.key
        if turn.state.version >= Since.EVERY_EVENT:
            trigger.last_write += 1
            subject = f"{write.key}#{trigger.last_write}"
            trigger.writes[subject] = write
            trigger.writes_bytes += write.size_bytes
        _keep(turn, trigger, subject, hops=_hops_of_writer(turn))


def take(trigger: Trigger, subject: str) -> None:
    """Remove an event from the queue."""
    del trigger.waiting[subject]
    if (write := trigger.writes.pop(subject, None)) is not None:
        trigger.writes_bytes -= write.size_bytes


def _hops_of_writer(turn: Turn) -> int:
    attempt = turn.state.attempts.get(turn.at.attempt)
    run = None if attempt is None else turn.state.runs[attempt.run]
    return 0 if run is None else turn.state.runs.get(run.root, run).hops


def _for(state: State, kind: str, name: str, *, namespace: str) -> Iterator[Trigger]:
    for each in state.listening.get((namespace, kind), ()):
        trigger = state.triggers[each]
        if not trigger.is_paused and fnmatchcase(name, trigger.spec.what):
            yield trigger


def _keep(turn: Turn, trigger: Trigger, subject: str, *, hops: int) -> None:
    waiting = trigger.waiting
    drops_oldest = turn.state.version < Since.EVERY_EVENT
    if drops_oldest and subject not in waiting and len(waiting) >= TRIGGER_WAITING_MAX:
        del waiting[next(iter(waiting))]
        trigger.lost += 1
    waiting[subject] = Waiting(turn.at.index, hops)
    turn.events.append(TriggerChanged(trigger.name))


def listen(state: State) -> None:
    """Derive which triggers listen for what, in the order of their table."""
    state.listening = {}
    for trigger in state.triggers.values():
        start_listening(state, trigger)


def start_listening(state: State, trigger: Trigger) -> None:
    """Index a trigger that has been put at the end of its table. A known one keeps its place."""
    if trigger.spec.on in INSIDE:
        key = namespace_of(trigger.name), trigger.spec.on
        state.listening.setdefault(key, {})[trigger.name] = None


def stop_listening(state: State, trigger: Trigger) -> None:
    """Remove a trigger from the index."""
    if trigger.spec.on in INSIDE:
        key = namespace_of(trigger.name), trigger.spec.on
        del state.listening[key][trigger.name]
        if not state.listening[key]:
            del state.listening[key]
