"""The `cache` field of a job: `7d`, or `{for: 7d, files: [package-lock.json]}`."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from titan.limits import CACHE_PATTERNS_BYTES_MAX
from titan.spec import editions, globs, values
from titan.spec.problems import did_you_mean

# The following patterns are frozen: only editions 1 and 2 search a job's code.
# The parameter, or the prefix of all parameters without a name: code that builds or lists names.
NAMES_SCHEDULED_TIME: Final = re.compile(rb"scheduled_time|TITAN_PARAM(?!_[A-Za-z0-9])")
# The variables of the run's date and interval, the start of their names, or the SDK's properties.
NAMES_DATE: Final = re.compile(rb"TITAN_RUN(?!_ID|[A-Z])|\.run_(?:date|interval)(?![A-Za-z0-9_])")
# What tells an instance its index, the start of such a name, or all of the environment.
NAMES_POSITION: Final = re.compile(
    rb"ITEM_INDEX|item_index|TITAN_JOB|\.job(?:_id)?\b|TITAN_(?:ITEM_)?(?![A-Z])"
    rb"|(?:environ|process\.env)(?![\w\[]|\.get|\.[A-Z])"
)
# The variable of any parameter, the start of such a name, or all of the environment.
NAMES_PARAMETERS: Final = re.compile(rb"TITAN_(?:PARAM|(?![A-Z]))|environb?(?![\w\[]|\.get)")
# A mention of a folder of tests.
NAMES_TESTS: Final = re.compile(rb"(?<![A-Za-z])tests?(?![A-Za-z])")

DATE: Final = "date"  # with the interval and the scheduled time
INDEX: Final = "index"  # of an item in its list
IGNORABLE: Final = (DATE, INDEX)

_NOT_IGNORABLE: Final = "ignore takes only 'date' and 'index'"
_KEYS: Final = ("for", "files", "ignore")
_DURATION: Final = {"type": ["number", "string"], "minimum": 0}
SCHEMA: Final[Mapping[str, Any]] = {
    "anyOf": [
        _DURATION,
        {"const": False},
        {
            "type": "object",
            "properties": {
                "for": _DURATION,
                "files": {"type": ["array", "string"], "items": {"type": "string"}},
                "ignore": {"type": ["array", "string"], "items": {"enum": list(IGNORABLE)}},
            },
            "required": ["for"],
            "additionalProperties": False,
        },
    ]
}


def read_cache(value: object) -> dict[str, Any]:
    """Return the `JobSpec` fields. Raises `ValueError`."""
    if value is False:
        value = 0
    given = value if isinstance(value, Mapping) else {"for": value}
    for key in given:
        if key not in _KEYS:
            hint = did_you_mean(str(key), _KEYS) or "; the keys are 'for', 'files' and 'ignore'"
            raise ValueError(f"unknown key {key!r}{hint}")
    if given.get("for", True) is True:
        raise ValueError(
            "needs a duration, as in {for: 7d, files: [package-lock.json]}"
            if given is value
            else "needs a duration, such as '7d'"
        )
    cache_ms = values.seconds(given["for"], low_ms=0)
    files = _read_files(given["files"]) if "files" in given else None
    ignores = _read_ignores(given.get("ignore", ()))
    if not cache_ms:
        files, ignores = None, ()
    return {"cache_ms": cache_ms, "cache_files": files, "cache_ignores": ignores}


def _read_ignores(value: object) -> tuple[str, ...]:
    listed = value if isinstance(value, list | tuple) else [value]
    if not all(name in IGNORABLE for name in listed):
        raise ValueError(_NOT_IGNORABLE)
    return tuple(name for name in IGNORABLE if name in listed)


def _read_files(value: object) -> tuple[str, ...]:
    listed: Sequence[Any] = value if isinstance(value, list | tuple) else [value]
    if not all(isinstance(one, str) for one in listed):
        raise ValueError("files must be a list of paths or glob patterns")
    patterns = tuple(dict.fromkeys(map(globs.clean, listed)))
    if problem := why_not_files(patterns, has_expressions=True):
        raise ValueError(problem)
    return patterns


def why_not_files(patterns: Sequence[str], *, has_expressions: bool) -> str:
    """Return what is wrong with the patterns, or ""."""
    if sum(len(one.encode()) + 1 for one in patterns) > CACHE_PATTERNS_BYTES_MAX:
        return f"files is limited to {CACHE_PATTERNS_BYTES_MAX} bytes; use folders or glob patterns"
    is_text = not has_expressions and any("${{" in one for one in patterns)
    return "files cannot contain expressions" if is_text else ""


def why_not_ignores(names: Sequence[str], *, edition: int) -> str:
    """Return what is wrong with a job's `cache.ignore`, or ""."""
    if not editions.is_current(edition):
        return f"cache.ignore needs edition {editions.CURRENT}"
    return "" if set(names) <= set(IGNORABLE) else f"cache.{_NOT_IGNORABLE}"
