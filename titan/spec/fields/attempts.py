"""How often a job is tried, and how long it may take."""

from __future__ import annotations

from typing import Final

from titan.limits import DURATION_MS_MAX, RETRIES_MAX
from titan.spec import cache, more_memory, values
from titan.spec.fields.field import Field, filled_in, milliseconds, seconds, whole

_TIMEOUT: Final = seconds(low_ms=1)
_STOP_TIMEOUT: Final = seconds()

ATTEMPTS: Final[tuple[Field, ...]] = (
    Field("retries", "retries", *whole(0, RETRIES_MAX), "Further attempts after the first."),
    Field(
        "retry_backoff_ms",
        "retry_backoff_ms",
        *milliseconds(0, DURATION_MS_MAX),
        "Milliseconds before the first retry; doubles.",
    ),
    Field(
        "retry_backoff_cap_ms",
        "retry_backoff_cap_ms",
        *milliseconds(0, DURATION_MS_MAX),
        "The longest wait before a retry, in milliseconds.",
    ),
    Field(
        "no_retry_exit_codes",
        "no_retry_exit_codes",
        values.exit_codes,
        {"type": "array", "items": {"type": "integer", "minimum": 0, "maximum": 255}},
        "Exit codes that end the job at once.",
    ),
    Field(
        "cache",
        "",
        cache.read_cache,
        cache.SCHEMA,
        "How long its result is reused for the same inputs: 7d, or {for: 7d, files: [uv.lock]}.",
    ),
    Field(
        "on_oom",
        "on_oom",
        more_memory.read_more_memory,
        more_memory.SCHEMA,
        "What a retry asks for after the job ran out of memory: {memory_mb: x2, max: 64000}.",
    ),
    Field(
        "timeout",
        "timeout_ms",
        filled_in(_TIMEOUT[0]),
        _TIMEOUT[1],
        "Seconds until the process group is killed.",
    ),
    Field(
        "stop_timeout",
        "stop_timeout_ms",
        filled_in(_STOP_TIMEOUT[0]),
        _STOP_TIMEOUT[1],
        "Seconds that the job may take to end when it is told to; 0: as its worker has it.",
    ),
    Field(
        "lost_after",
        "lost_after_ms",
        *seconds(),
        "Seconds to wait for a disconnected worker before the job reruns elsewhere.",
    ),
    Field(
        "queue_timeout",
        "queue_timeout_ms",
        *seconds(),
        "Seconds until a job that found no worker fails; 0 waits for ever.",
    ),
)
