"""The key-value store: values, counters and sets. A key is one kind at a time; `KvPut` replaces any.

What a write does is decided and carried out by `kv_writes.py`; here it meets the log, alone or in a
batch.
"""

from __future__ import annotations

from typing import Any, Final

from titan.api.coordination import KvCas, KvDelete, KvIncr, KvPut, KvSetAdd, KvSetRemove, KvWrite
from titan.fsm.coordination.effects import Draft, batchable
from titan.fsm.coordination.kv_writes import Change, PendingWrites, decide, perform
from titan.fsm.coordination.locks import why_not_held
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Outcome, Rejected
from titan.fsm.kernel.trigger_outbox import why_not_written
from titan.fsm.state.model import State
from titan.spec.messages import msg

_WRITES: Final = (KvPut, KvDelete, KvCas, KvIncr, KvSetAdd, KvSetRemove)


def write(state: State, cmd: KvWrite, at: Stamp) -> Outcome:
    """Change a key; answers as the command says."""
    if cmd.lock:
        refusal = why_not_held(state, cmd.lock, cmd.token)
        if refusal is not None:
            return refusal
    change = decide(cmd, state.kv.get(cmd.key), keys=len(state.kv))
    if isinstance(change, Rejected):
        return change
    if change.act and (refusal := why_not_written(state, cmd.key)):
        return refusal
    turn = Turn(state, at)
    return turn.done(perform(turn, change))


def check(draft: Draft, cmd: KvWrite) -> Change | Rejected:
    """The same in a batch: what it does after what comes before it there."""
    refusal = why_not_held(draft.state, cmd.lock, cmd.token)
    if refusal is not None:
        return refusal
    pad = draft.pad(PendingWrites)
    before = pad.keys[cmd.key] if cmd.key in pad.keys else draft.state.kv.get(cmd.key)
    change = decide(cmd, before, keys=len(draft.state.kv) + pad.added)
    if isinstance(change, Rejected):
        return change
    if isinstance(cmd, KvCas) and not change.act:
        return Rejected("cas_failed", msg("'{}' does not have the expected value", cmd.key))
    if change.act and (refusal := why_not_written(draft.state, cmd.key)):
        return refusal
    pad.note(change, before)
    return change


def apply(turn: Turn, _cmd: KvWrite, change: Change) -> Any:
    """Carry out what `check` decided."""
    return perform(turn, change)


for _kind in _WRITES:
    handles(_kind)(write)
    batchable(_kind, check=check, apply=apply)
