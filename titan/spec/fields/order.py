"""Which jobs come before a job, and whether it runs then."""

from __future__ import annotations

from typing import Final

from titan.spec import conditions, values
from titan.spec.fields.field import LIST_OR_ONE, Field, choice
from titan.spec.model import TRIGGERS

ORDER: Final[tuple[Field, ...]] = (
    Field(
        "depends_on",
        "depends_on",
        values.parents,
        LIST_OR_ONE,
        "IDs of the jobs that this job depends on.",
        verbatim=True,
        aliases=("parents",),
        per_job=False,
    ),
    Field(
        "trigger",
        "trigger",
        *choice("trigger", TRIGGERS),
        "Trigger rule: the parent outcomes that allow the job to run.",
    ),
    Field(
        "when",
        "when",
        conditions.when,
        {"type": "string"},
        "Condition on outputs, states and params, evaluated after the trigger rule. False skips the job.",
        verbatim=True,
        per_job=False,
    ),
    Field(
        "foreach",
        "",
        conditions.foreach,
        {"type": ["string", "array"]},
        "Run one instance per element of a list, a list expression or an upstream foreach job.",
        per_job=False,
    ),
)
