"""What started a run and with which parameters, in words for the terminal and MCP."""

from __future__ import annotations

__lazy_modules__ = ["json", "titan.spec.shown_values"]

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from titan.spec.dates import ms_of
from titan.spec.model import SCHEDULED_TIME
from titan.spec.shown_values import as_text, shortened

if TYPE_CHECKING:
    from titan.api.runs import RunView
    from titan.spec.model import Scalar

_WORDS: Final = {
    "schedule": "by schedule {name}",
    "backfill": "by a backfill of schedule {name}",
    "trigger": "by trigger {name}",
    "parent": "as a sub-run of job {run.parent_job} in run {name}",
    "task": "by job {run.caller_job} of run {name}",
    "detached": "{by} as a detached call",
    "rerun": "{by} as a rerun of {name}",
}
_SHORTEST_DAY_MS: Final = 22 * 3_600_000
_PLAIN: Final = re.compile(r'[^\s,"]+')


def origin_words(run: RunView) -> str:
    """Such as `started by schedule nightly, pipeline version 3`; "" when nothing is known."""
    by = f"by {run.owner}" if run.owner else ""
    how = _WORDS.get(run.origin, "{by}").format(by=by, name=run.origin_name, run=run).strip()
    version = f"pipeline version {run.pipeline_version}" if run.pipeline_version else ""
    return ", ".join(filter(None, (how and f"started {how}", version)))


def date_words(run: RunView) -> str:
    """Its date, with the scheduled time of day if its interval is less than a day; "" without one."""
    span = run.interval
    if span is None or ms_of(span.end) - ms_of(span.start) >= _SHORTEST_DAY_MS:
        return run.date
    return f"{run.date} {span.end[11:19].removesuffix(':00')}"


def given_words(run: RunView) -> str:
    """Its parameters, without the scheduled time if the date stands for that."""
    hidden = SCHEDULED_TIME if run.date else ""
    return parameter_words({name: one for name, one in run.parameters.items() if name != hidden})


def parameter_words(parameters: Mapping[str, Scalar]) -> str:
    """`name=value` pairs on one line."""
    return ", ".join(_pair_words(name, one) for name, one in parameters.items())


def _pair_words(name: str, value: Scalar) -> str:
    if name == SCHEDULED_TIME and type(value) is int:
        with suppress(OverflowError, ValueError, OSError):  # a user may have given any number
            return f"for {datetime.fromtimestamp(value / 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
    return f"{quoted(name)}={quoted(shortened(as_text(value)))}"


def quoted(text: str) -> str:
    """A user's text, as a JSON string if it could be mistaken for the words around it."""
    if text.isprintable() and _PLAIN.fullmatch(text):
        return text
    return json.dumps(text, ensure_ascii=not text.replace("\n", "").isprintable())
