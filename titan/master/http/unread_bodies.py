"""The body of a route that takes none, or only a reason and some flags.

Released masters did not read these, so programs send anything, such as another service's event. A field
is refused only if the route would otherwise do something else than it asks for. The response names the
other fields in a header.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple
from urllib.parse import quote

import msgspec

from titan.errors import UserError
from titan.files.text_files import NotText, text_of

IGNORED_HEADER: Final = "X-Titan-Ignored"
_NAMED_MAX: Final = 20  # fields in the header
_NAME_CHARS_MAX: Final = 40

_ITEMS: Final = "item items"
_JOBS: Final = f"job jobs {_ITEMS}"
_RUNS: Final = f"run runs {_JOBS}"
_INPUTS: Final = "param params parameters version"
_TIMES: Final = "date dates since since_ms until until_ms"
# By route, the fields that would narrow or alter the change. Commands have options for most of them.
MISREAD: Final[Mapping[str, str]] = {
    "POST /runs/{run}/cancel": _JOBS,
    "POST /runs/{run}/resume": _JOBS,
    "POST /runs/{run}/jobs/{job}/cancel": f"jobs {_ITEMS}",
    "POST /runs/{run}/jobs/{job}/retry": f"jobs from latest code {_ITEMS} {_INPUTS}",
    "POST /pipelines/{name}/resume": _RUNS,
    "DELETE /pipelines/{name}": "versions revision",
    "POST /cluster/resume": f"pipeline name names worker {_RUNS}",
    "POST /schedules/{name}/run": f"labels no_cache {_INPUTS} {_TIMES}",
    "POST /schedules/{name}/pause": _TIMES,
    "POST /triggers/{name}/pause": _TIMES,
    "POST /secrets/rotate": "name names",
    "DELETE /store/{key}": "member members version",
    "POST /users/{name}/revoke": "keep_tokens new_owner pause",
    "DELETE /volumes/{name}": "snapshot folder",
    "DELETE /pools/{pool}": "worker",
}


class Unread(NamedTuple):
    """The reason to record, the value of `IGNORED_HEADER`, and the flags that are set."""

    reason: str
    ignored: str
    flags: tuple[str, ...] = ()


def examine(
    raw: bytes,
    *,
    route: str,
    query: Mapping[str, Any],
    takes_reason: bool,
    flags: Sequence[str] = (),
) -> Unread:
    """Raises `UserError` for a field that must not be ignored. `query` has the values in effect."""
    try:
        given = msgspec.json.decode(text_of(raw), type=dict[str, msgspec.Raw])
    except (msgspec.DecodeError, NotText, UnicodeError, RecursionError):
        return Unread("", "")
    values = {name: _value(given.pop(name)) for name in flags if name in given}
    if wrong := [name for name, value in values.items() if not isinstance(value, bool | None)]:
        raise UserError(f"body: {wrong[0]!r} must be true or false")
    misread = ("dry_run", *MISREAD.get(route, "").split())
    for name, field in given.items():
        if name in query:
            if (value := _value(field)) and str(value) != str(query[name]):
                raise UserError(
                    f"body: {name!r} is a query parameter of this route",
                    hint=f"send it as ?{name}=…",
                )
        elif _is_condition(name) or (name in misread and _value(field)):
            fields = " and ".join(map(repr, ("reason", *flags)))
            hint = f"it takes only {fields}" if takes_reason else "it takes no body"
            raise UserError(f"body: this route does not take {name[:_NAME_CHARS_MAX]!r}", hint=hint)
    reason = _value(given["reason"]) if takes_reason and "reason" in given else None
    if isinstance(reason, str):
        del given["reason"]
    names = (quote(one[:_NAME_CHARS_MAX], safe="") for one in sorted(given)[:_NAMED_MAX])
    chosen = tuple(name for name, value in values.items() if value)
    return Unread(reason if isinstance(reason, str) else "", ", ".join(names), chosen)


def _is_condition(name: str) -> bool:
    """Even an empty value asks for something: that the key or revision does not exist."""
    return name == "expected" or name.startswith("if_")


def _value(field: msgspec.Raw) -> Any:
    try:
        return msgspec.json.decode(field)
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return field  # such as a number out of range: not empty, and no text
