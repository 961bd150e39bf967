"""The rule that an approval counts only for the answers its approver saw.

An approval covers every value that the form had at that time, defaults included. Changing one starts
a new round, which voids the earlier approvals. A field without a value is left to later approvers.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from titan.api.gates import DecideGate
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.state.records import Gate
from titan.limits import GATE_HISTORY_MAX, NAME_CHARS_MAX
from titan.spec.inputs import fill, with_truths
from titan.spec.model import Input, Scalar


def given_so_far(gate: Gate | None) -> dict[str, Scalar]:
    """The explicit answers of the current round."""
    decisions = () if gate is None else gate.decisions
    return {name: value for one in decisions for name, value in one.answers.items()}


def current(form: Mapping[str, Input], gate: Gate | None) -> dict[str, Scalar]:
    """The value of every field: its answer, else its default, else None."""
    given = given_so_far(gate)
    return {name: given.get(name, field.default) for name, field in form.items()}


def why_stale(form: Mapping[str, Input], gate: Gate, cmd: DecideGate) -> Rejected | None:
    """Refuse an approval that would cover or overwrite a value which the approver has not seen."""
    if cmd.seen_opened_ms not in (0, gate.opened_ms):
        return Rejected("gate_changed", f"gate '{cmd.gate}' has been reopened since you viewed it")
    seen, wrong = fill(form, with_truths(form, cmd.seen), complete=False)
    if wrong:
        return Rejected("invalid_answers", f"gate '{cmd.gate}': {'; '.join(wrong)}")
    given, _ = fill(form, with_truths(form, cmd.answers), complete=False)
    for name, value in current(form, gate).items():
        agrees = name in given and _json(given[name]) == _json(value)
        if name in cmd.seen and not agrees and _json(seen.get(name)) != _json(value):
            now, before = (_json(one)[:NAME_CHARS_MAX] for one in (value, seen.get(name)))
            return Rejected("gate_changed", f"gate '{cmd.gate}': {name} is now {now}, not {before}")
    return None


def changes_approved(form: Mapping[str, Input], gate: Gate, given: Mapping[str, Scalar]) -> bool:
    """Whether these answers change a value that an approval of this round covers."""
    return bool(gate.decisions) and any(
        value is not None and name in given and _json(given[name]) != _json(value)
        for name, value in current(form, gate).items()
    )


def next_round(gate: Gate) -> Gate:
    """The gate with its approvals voided. They stay on record, and the deadline does not move."""
    voided = [msgspec.structs.replace(one, superseded=True) for one in gate.decisions]
    earlier = (*gate.earlier, *voided)[-GATE_HISTORY_MAX:]
    return msgspec.structs.replace(gate, round=gate.round + 1, decisions=(), earlier=earlier)


def _json(value: Scalar) -> str:
    """Values are compared as jobs receive them: `1`, `1.0` and `true` differ."""
    return msgspec.json.encode(value).decode()
