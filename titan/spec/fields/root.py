"""What a pipeline declares beside its jobs' fields."""

from __future__ import annotations

from typing import Final

from titan.spec import budgets, labels, notify, schedules, sharing, triggers, values
from titan.spec.fields.field import INPUT, SCALAR_OR_NULL, Field

ROOT_FIELDS: Final[tuple[Field, ...]] = (
    Field(
        "name",
        "name",
        values.name,
        {"type": "string"},
        "Name of the pipeline; the file's stem when it is missing.",
        verbatim=True,
        aliases=("dag", "dag_name", "pipeline"),
    ),
    Field(
        "version",
        "version",
        values.text_of,
        {"type": ["string", "number"]},
        "For people; not interpreted.",
        verbatim=True,
    ),
    Field(
        "project",
        "project",
        values.flag,
        {"type": "boolean", "default": True},
        "true: the folder of this file travels with the run; false: only the named files.",
    ),
    Field(
        "parameters",
        "parameters",
        dict,
        {
            "type": ["object", "array"],
            "additionalProperties": {"anyOf": [{"type": SCALAR_OR_NULL}, INPUT]},
        },
        "Names with default values or declarations, handed to every job as TITAN_PARAM_<NAME>.",
    ),
    Field(
        "schedule",
        "schedule",
        schedules.schedule,
        schedules.SCHEMA,
        "When `titan deploy` lets it start by itself: a cron expression, or a mapping.",
    ),
    Field(
        "triggers",
        "triggers",
        triggers.read,
        triggers.SCHEMA,
        "Which events start it once `titan deploy` has saved it, by a name for each.",
    ),
    Field("budget", "budget", budgets.read, budgets.SCHEMA, "What a run and all below it may use."),
    Field(
        "labels",
        "labels",
        labels.read,
        labels.SCHEMA,
        "Texts by key for every run of it, to find runs by.",
        verbatim=True,
    ),
    Field(
        "notify",
        "notify",
        notify.read_notify,
        notify.SCHEMA,
        "Which channels are told when a run of it has failed, is late, or waits for a person.",
    ),
    Field(
        "concurrency",
        "concurrency",
        sharing.read_concurrency,
        sharing.CONCURRENCY_SCHEMA,
        "How many runs with one key go on at once: a number, or {key, limit, on_limit}.",
        verbatim=True,
    ),
    Field("defaults", "defaults", dict, {}, "Values for every job that does not set its own."),
    Field("jobs", "jobs", list, {}, "The jobs, in any order.", aliases=("tasks",)),
)
