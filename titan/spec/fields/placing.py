"""Where a job runs, and before which others."""

from __future__ import annotations

from typing import Final

from titan.spec import sharing, values
from titan.spec.fields.field import (
    AMOUNT,
    EXPRESSION,
    INT_MAX,
    LIST_OR_ONE,
    PART_OF_CARD,
    Field,
    seconds,
    whole,
)

PLACING: Final[tuple[Field, ...]] = (
    Field(
        "requirement",
        "requirement",
        values.tags,
        LIST_OR_ONE,
        "Capability tag of the worker; a list means all of them.",
        verbatim=True,
        aliases=("capability",),
    ),
    Field(
        "resources",
        "resources",
        values.resources,
        {
            "type": "object",
            "properties": {"gpus": {"anyOf": [AMOUNT, EXPRESSION, PART_OF_CARD]}},
            "additionalProperties": {"anyOf": [AMOUNT, EXPRESSION]},
        },
        "What it takes of its worker: slots, cpus, memory_mb, gpus (also 0.5), or custom counts.",
    ),
    Field("priority", "priority", *whole(-INT_MAX, INT_MAX), "Higher first."),
    Field(
        "preemptible",
        "preemptible",
        values.flag,
        {"type": "boolean"},
        "It gives its place to a job with a higher priority that finds none, and runs again later.",
    ),
    Field(
        "concurrency",
        "concurrency",
        sharing.read_concurrency,
        sharing.CONCURRENCY_SCHEMA,
        "How many jobs with one key run at once, across runs: a number, or {key, limit, on_limit}.",
        verbatim=True,
    ),
    Field(
        "rate",
        "rates",
        sharing.read_rates,
        sharing.RATE_SCHEMA,
        "How often jobs may start, across runs, by a name for each rate: {openai: 60/m}.",
    ),
    Field("delay", "delay_ms", *seconds(), "Seconds to wait once it is unblocked."),
    Field(
        "affinity",
        "affinity",
        values.flag,
        {"type": "boolean"},
        "Run where a parent ran, when that worker is still there.",
    ),
)
