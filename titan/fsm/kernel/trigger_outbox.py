"""Queues cluster events, such as ended runs and changed keys, for the triggers that wait for them.

Noted while it is applied, so no failover loses any. The leader then looks at it, asks the condition of the
trigger and proposes `TakeEvent` (`titan/master/duties/event_triggers.py`): so expressions over large
outputs hold up no entry. Several changes of one key before the leader looks are one event, about the last.
"""

from __future__ import annotations

from collections.abc import Iterator
from fnmatch import fnmatchcase

from titan.fsm.kernel.events import TriggerChanged
from titan.fsm.kernel.handlers import Turn
from titan.fsm.state.model import Run, State
from titan.fsm.state.triggers import Trigger, Waiting
from titan.limits import TRIGGER_WAITING_MAX
from titan.spec.namespaces import namespace_of, plain
from titan.spec.triggers import KEY, PIPELINE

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


def key_changed(turn: Turn, key: str) -> None:
    """Queue an event for the triggers on a key that was written, deleted or has expired."""
    if turn.state.listening:
        for trigger in _for(turn.state, KEY, plain(key), namespace=namespace_of(key)):
            _keep(turn, trigger, plain(key), hops=_hops_of_writer(turn))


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
    if subject not in waiting and len(waiting) >= TRIGGER_WAITING_MAX:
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
