"""What a gate asks people."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from titan.spec import gates, values
from titan.spec.fields.field import INPUT, LIST_OR_ONE, TYPES, Field, seconds

_APPROVERS: Final[Mapping[str, Any]] = {
    "type": "object",
    "properties": {
        "count": {"type": "integer", "minimum": 1},
        "users": LIST_OR_ONE,
        "roles": LIST_OR_ONE,
    },
    "additionalProperties": False,
}

GATES: Final[tuple[Field, ...]] = (
    Field(
        "hitl_message",
        "hitl_message",
        values.line,
        {"type": "string"},
        "Message shown to approvers. On a job that is not a gate, adds an approval gate after it.",
        verbatim=True,
        aliases=("message",),
    ),
    Field(
        "max_wait_seconds",
        "max_wait_ms",
        *seconds(low_ms=1),
        "Approval timeout, in seconds. The gate fails when it expires.",
    ),
    Field(
        "approvers",
        "approvers",
        gates.approvers,
        {"anyOf": [{"type": "integer", "minimum": 1}, _APPROVERS]},
        "Number of approvals required, and the users or roles who can approve.",
        verbatim=True,
    ),
    Field(
        "form",
        "form",
        gates.form,
        {"type": "object", "additionalProperties": {"anyOf": [INPUT, {"enum": TYPES}]}},
        "Form that approvers fill in. The submitted values become the gate's output.",
    ),
)
