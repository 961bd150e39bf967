"""From what people write for `port`, `health` and `restart` to what `JobSpec` holds; see `values.py`."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, Final, NamedTuple

from titan.config import PORT_MAX
from titan.limits import PROBE_INTERVAL_MS_MIN, PROBES_IN_A_ROW_MAX, RETRIES_MAX, USES_PER_JOB_MAX
from titan.spec import foreign_words, values
from titan.spec.model import DEFAULT_TIMEOUT_MS
from titan.spec.service import (
    HEALTH_KINDS,
    NO_LIMIT,
    HealthSpec,
    RestartSpec,
    shared_variable,
    why_not_published,
)

Readers = Mapping[str, tuple[str, Callable[[Any], Any]]]

_PUBLISHED: Final = re.compile(r"(\d+):\d+")  # as containers write it
_ONLY_SERVICES: Final = (
    "replicas", "drain_ms", "lifetime", "watch", "update", "stop_signal", "stop_scope", "publish"
)  # fmt: skip
_NUMBER: Final = {"type": ["number", "string"], "minimum": 0}
_COUNT: Final = {"type": "integer", "minimum": 1, "maximum": PROBES_IN_A_ROW_MAX}
_in_a_row = partial(values.whole, low=1, high=PROBES_IN_A_ROW_MAX)

_PROBE: Final[Readers] = {
    "interval": ("interval_ms", partial(values.seconds, low_ms=PROBE_INTERVAL_MS_MIN)),
    "timeout": ("timeout_ms", partial(values.seconds, low_ms=1)),
    "start_period": ("start_period_ms", values.seconds),
    "healthy_after": ("healthy_after", _in_a_row),
    "unhealthy_after": ("unhealthy_after", _in_a_row),
    "min_healthy": ("min_healthy_ms", values.seconds),
}

PORT_SCHEMA: Final = {
    "anyOf": [{"type": "integer", "minimum": 0, "maximum": PORT_MAX}, {"enum": ["none"]}]
}
HEALTH_SCHEMA: Final[Mapping[str, Any]] = {
    "anyOf": [
        {"enum": ["tcp"]},
        {
            "type": "object",
            "additionalProperties": False,
            "properties": {
                "tcp": {"type": ["boolean", "null"]},
                "http": {"type": "string", "pattern": "^/"},
                "command": {"type": ["string", "array"]},
                "interval": _NUMBER,
                "timeout": _NUMBER,
                "start_period": _NUMBER,
                "healthy_after": _COUNT,
                "unhealthy_after": _COUNT,
                "min_healthy": _NUMBER,
            },
        },
    ]
}
RESTART_SCHEMA: Final[Mapping[str, Any]] = {
    "anyOf": [
        {"enum": ["always"]},
        {
            "type": "object",
            "additionalProperties": False,
            "properties": {
                "limit": {"anyOf": [{"type": "integer", "minimum": 0}, {"enum": ["none", None]}]},
                "backoff": _NUMBER,
                "backoff_cap": _NUMBER,
                "unhealthy": _NUMBER,
            },
        },
    ]
}


def port(value: object) -> dict[str, Any]:
    """The port that a service listens on: 0 when Titan picks it, or `none`."""
    if value == "none":
        return {"listens": False}
    if isinstance(value, str) and (pair := _PUBLISHED.fullmatch(value)):
        raise ValueError(
            f"must be a single port, because port mapping is not supported: write {pair[1]}"
        )
    return {"port": values.whole(value, low=0, high=PORT_MAX)}


def health(value: object) -> HealthSpec:
    """`tcp`, or a mapping with one of `tcp`, `http: /path` and `command`, and when to ask."""
    if value == "tcp":
        return HealthSpec()
    given = _mapping(value, example="{http: /healthz}")
    kinds = [name for name in HEALTH_KINDS if name in given and not _is_off(given[name])]
    if len(kinds) > 1:
        raise ValueError(f"has several check types ({' and '.join(kinds)}); choose one")
    kind = kinds[0] if kinds else "tcp"
    rest = {name: each for name, each in given.items() if name not in HEALTH_KINDS}
    found = _read(rest, _PROBE, known=(*_PROBE, *HEALTH_KINDS), others=foreign_words.PROBE_WORDS)
    if kind == "http":
        found["path"] = _path(given["http"])
    elif kind == "command":
        found |= values.command(given["command"])
    return HealthSpec(kind=kind, **found)


def _is_off(value: object) -> bool:
    """Whether a probe is named only to say that it is not wanted: `tcp: false`."""
    return value is False or (isinstance(value, str) and value.lower() in ("false", "no", "off"))


def restart(value: object) -> RestartSpec:
    """A mapping of `limit`, `backoff`, `backoff_cap` and `unhealthy`; `always` is the default."""
    if value == "always":
        return RestartSpec()
    given = _mapping(value, example="{limit: 3}, or always")
    words = foreign_words.RESTART_WORDS
    return RestartSpec(**_read(given, _RESTART, known=tuple(_RESTART), others=words))


def _limit(value: object) -> int:
    if value is None or value == "none":
        return NO_LIMIT
    return values.whole(value, low=0, high=RETRIES_MAX)


_RESTART: Final[Readers] = {
    "limit": ("limit", _limit),
    "backoff": ("backoff_ms", values.seconds),
    "backoff_cap": ("backoff_cap_ms", values.seconds),
    "unhealthy": ("unhealthy_ms", values.seconds),
}


def _path(value: object) -> str:
    text = values.text_of(value)
    if not text.startswith("/") or not text.isascii() or not text.isprintable() or " " in text:
        raise ValueError(f"http must be a path that begins with /, not {text!r}")
    return text


def _read(
    given: Mapping[str, Any],
    readers: Readers,
    *,
    known: tuple[str, ...],
    others: Mapping[str, str],
) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for name, value in given.items():
        if name not in readers:
            raise ValueError(
                f"unknown key {name!r}{foreign_words.hint(str(name), known, known=others)}"
            )
        attr, read = readers[name]
        try:
            found[attr] = read(value)
        except ValueError as why:
            raise ValueError(f"{name} {why}") from None
    return found


def _mapping(value: object, *, example: str) -> Mapping[str, Any]:
    if not isinstance(value, Mapping):
        raise ValueError(f"must be a mapping such as {example}, not {values.kind_of(value)}")
    return value


class ServiceFault(NamedTuple):
    """What is wrong with a job, in which of its fields."""

    field: str
    message: str


def uses(value: object) -> tuple[str, ...]:
    """Names of services, each with a variable of its own."""
    names = values.parents(value)
    if len(names) > USES_PER_JOB_MAX:
        raise ValueError(f"lists {len(names)} services; at most {USES_PER_JOB_MAX} are possible")
    if why := shared_variable(names):
        raise ValueError(why)
    return names


def _uses_faults(attrs: Mapping[str, Any]) -> Iterator[ServiceFault]:
    if attrs.get("type", "run") not in ("run", "service"):
        yield ServiceFault("uses", f"a job of type {attrs['type']} runs no process")
    elif attrs.get("isolation", "process") != "process" and not attrs.get("network"):
        yield ServiceFault("uses", f"needs `network: true` in a {attrs['isolation']}")


def _use_of_port(attrs: Mapping[str, Any], *, in_command: bool) -> str:
    """What needs the port that a service does not have, or ""."""
    if attrs.get("publish"):
        return "`publish`"
    health = attrs.get("health")
    if health is not None and health.kind != "command":
        # A mapping without a check type reads as `tcp`. Only `min_healthy` means something then.
        is_trial_only = health == HealthSpec(min_healthy_ms=health.min_healthy_ms) != HealthSpec()
        if not is_trial_only:
            return f"its {health.kind} health check"
    words = (attrs.get("shell", b""), *attrs.get("argv", ()), *attrs.get("args", ()))
    return "$TITAN_PORT" if in_command and any(b"TITAN_PORT" in word for word in words) else ""


def service_faults(attrs: Mapping[str, Any], *, needs_port: bool = True) -> Iterator[ServiceFault]:
    """What a job, by its attributes as read, must not say or leaves out.

    `needs_port`: it has not declared `port`, and may have forgotten that.
    """
    if attrs.get("uses"):
        yield from _uses_faults(attrs)
    if attrs.get("type") != "service":
        if not attrs.get("listens", True):
            yield ServiceFault("port", "only a service has 'port'; set type: service")
        for name in ("port", "health", "restart"):
            if attrs.get(name) not in (None, 0):
                yield ServiceFault(name, f"only a service has {name!r}; set type: service")
        for attr in _ONLY_SERVICES:
            if attrs.get(attr) is not None:
                name = attr.removesuffix("_ms")
                yield ServiceFault(name, f"only a service has {name!r}; set type: service")
        return
    if not attrs.get("listens", True) and (what := _use_of_port(attrs, in_command=needs_port)):
        yield ServiceFault("port", f"is required for {what}; 0 assigns one automatically")
    if why := why_not_published(
        attrs.get("publish", 0), port=attrs.get("port", 0), lifetime=attrs.get("lifetime", "")
    ):
        yield ServiceFault("publish", why)
    if "timeout_ms" in attrs and attrs["timeout_ms"] != DEFAULT_TIMEOUT_MS:
        yield ServiceFault(
            "timeout", "is not allowed for a service, which runs until it is stopped"
        )
