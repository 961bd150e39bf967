"""What holds of triggers after every entry."""

from __future__ import annotations

from titan.fsm.state.model import State
from titan.fsm.triggers.events import PAUSED
from titan.fsm.triggers.outbox import INSIDE
from titan.limits import (
    TRIGGER_EVENTS_KEPT,
    TRIGGER_FILES_MAX,
    TRIGGER_REJECTIONS_KEPT,
    TRIGGER_REMEMBERED_MAX,
    TRIGGER_WAITING_MAX,
    TRIGGERS_MAX,
)
from titan.spec.triggers import FAILED, FILES, STARTED, WEBHOOK


def validate_triggers(state: State) -> None:
    """Within their bounds; an event that is shown is remembered, and has started one run or none."""
    assert len(state.triggers) <= TRIGGERS_MAX, "too many triggers"
    heard = [name for names in state.listening.values() for name in names]
    assert all(name in state.triggers for name in heard), f"{heard} are not all there"
    for name, trigger in state.triggers.items():
        assert name == trigger.name, f"trigger {name} is filed wrongly"
        assert name.rpartition(".")[0] == trigger.pipeline, f"{name} is of no pipeline"
        assert trigger.created <= trigger.revision <= state.index, f"{name} comes from the future"
        most = TRIGGER_FILES_MAX if trigger.spec.on == FILES else TRIGGER_REMEMBERED_MAX
        assert len(trigger.seen) <= most, f"{name} remembers too much"
        assert len(trigger.waiting) <= TRIGGER_WAITING_MAX, f"{name} has too much waiting"
        assert trigger.spec.on in INSIDE or not trigger.waiting, f"{name} waits for nothing"
        is_heard = name in state.listening.get(trigger.spec.on, ())
        assert is_heard is (trigger.spec.on in INSIDE), f"{name} hears of nothing"
        assert len(trigger.events) <= TRIGGER_EVENTS_KEPT, f"{name} shows too much"
        assert len(trigger.rejected) <= TRIGGER_REJECTIONS_KEPT, f"{name} has too many rejections"
        runs = [one.run for one in trigger.events if one.run]
        assert len(dict.fromkeys(runs)) == len(runs), f"{name} started a run twice"
        for one in trigger.events:
            run = trigger.run_of(one.id)
            may_come_again = one.outcome == FAILED and trigger.spec.on == WEBHOOK
            may_come_again |= one.why == PAUSED and run not in trigger.seen
            seen = None if may_come_again else bool(one.run)
            assert trigger.seen.get(run) is seen, f"{name} has forgotten {one.id}"
            assert one.run == (run if one.outcome == STARTED else ""), f"{name}: {one}"
