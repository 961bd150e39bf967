"""The `replicas` field of a service, and the fields that say how it is replaced and ended."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from titan.config import PORT_MAX
from titan.errors import UserError
from titan.limits import DURATION_MS_MAX, REPLICAS_MAX
from titan.spec import cache, globs, values
from titan.spec.model import JobSpec
from titan.spec.problems import did_you_mean
from titan.spec.service import (
    DEFAULT_DRAIN_MS,
    LIFETIMES,
    STOP_SCOPES,
    STOP_SIGNALS,
    UPDATES,
    ReplicasSpec,
    why_not_published,
)
from titan.spec.version_gates import Since
from titan.spec.volumes import persistent

NAME_CHARS_MAX: Final = 120  # leaves room in a job id for `.prepare` or a replica's number
_TARGET_MAX: Final = 1_000_000
_TIMES: Final = {"idle_after": "idle_ms", "wake_timeout": "wake_ms"}
_KEYS: Final = {
    "min": "min",
    "max": "max",
    "cpu": "cpu_percent",
    "connections": "connections",
    **_TIMES,
}
_COUNT: Final = {"type": "integer", "minimum": 1, "maximum": REPLICAS_MAX}
SCHEMA: Final[Mapping[str, Any]] = {
    "anyOf": [
        _COUNT,
        {
            "type": "object",
            "additionalProperties": False,
            "required": ["max"],
            "properties": {
                "min": {**_COUNT, "minimum": 0},
                "max": _COUNT,
                "cpu": {"type": ["integer", "string"], "minimum": 1},
                "connections": {"type": "integer", "minimum": 1},
                **{key: {"type": ["number", "string"], "minimum": 0} for key in _TIMES},
            },
        },
    ]
}
DEFAULT_CPU_PERCENT: Final = 70


def read_replicas(value: object) -> ReplicasSpec:
    """A number, or `{min, max}` with the targets `cpu` and `connections`. Raises `ValueError`."""
    if not isinstance(value, Mapping):
        count = values.whole(value, low=1, high=REPLICAS_MAX)
        return ReplicasSpec(min=count, max=count)
    found = {"min": 1}
    for key, given in value.items():
        if key not in _KEYS:
            hint = did_you_mean(str(key), _KEYS) or f"; the keys are {', '.join(_KEYS)}"
            raise ValueError(f"unknown key {key!r}{hint}")
        is_percent = key == "cpu" and isinstance(given, str)
        high = REPLICAS_MAX if key in ("min", "max") else _TARGET_MAX
        try:
            number = given.removesuffix("%") if is_percent else given
            found[_KEYS[key]] = (
                values.seconds(given, low_ms=1)
                if key in _TIMES
                else values.whole(number, low=0 if key == "min" else 1, high=high)
            )
        except ValueError as why:
            raise ValueError(f"{key} {why}") from None
    if "max" not in found:
        raise ValueError("needs a maximum, as in {min: 2, max: 10}")
    scale = ReplicasSpec(**found)
    if problem := why_not_scale(scale):
        raise ValueError(problem)
    return scale


def scale_for(
    value: object, *, before: ReplicasSpec | None, sleeping: ReplicasSpec | None = None
) -> ReplicasSpec:
    """As `read_replicas`, but omitted targets and times stay as they were. Raises `UserError`.

    A service that could not sleep has no times, and gets those of `sleeping` back.
    """
    try:
        scale = read_replicas(value)
    except ValueError as why:
        raise UserError(f"replicas: {why}") from None
    if before is None:
        return scale
    if before.min and sleeping is not None:
        before = msgspec.structs.replace(before, idle_ms=sleeping.idle_ms, wake_ms=sleeping.wake_ms)
    kept = [] if scale.cpu_percent or scale.connections else ["cpu_percent", "connections"]
    kept += [attr for attr in _TIMES.values() if not (scale.min or getattr(scale, attr))]
    return msgspec.structs.replace(scale, **{attr: getattr(before, attr) for attr in kept})


def written_replicas(scale: ReplicasSpec) -> int | dict[str, int | str]:
    """The reverse of `read_replicas`."""
    if scale == ReplicasSpec(min=scale.min, max=scale.min):
        return scale.min
    given = {key: getattr(scale, attr) for key, attr in _KEYS.items()}
    return {
        key: f"{one}ms" if key in _TIMES else one
        for key, one in given.items()
        if one or key == "min"
    }


def in_words(scale: ReplicasSpec | None) -> str:
    """`3` or `2-10`."""
    if scale is None:
        return "1"
    return str(scale.min) if scale.min == scale.max else f"{scale.min}-{scale.max}"


def read_watch(value: object) -> tuple[str, ...]:
    """Paths or glob patterns in the project. Raises `ValueError`."""
    listed: Sequence[Any] = value if isinstance(value, list | tuple) else [value]
    if not all(isinstance(one, str) for one in listed):
        raise ValueError("must be a list of paths or glob patterns")
    return tuple(dict.fromkeys(map(globs.clean, listed)))


def why_not_yet(scale: ReplicasSpec | None, *, version: int) -> str:
    """Earlier versions have logged commands with `min: 0`, and must go on rejecting them."""
    is_early = scale is not None and not scale.min and version < Since.SLEEPING_SERVICES
    return f"`min: 0` needs cluster version {Since.SLEEPING_SERVICES}" if is_early else ""


def why_not_scale(scale: ReplicasSpec) -> str:
    """What is wrong with the numbers, or ""."""
    if scale.min and (scale.idle_ms or scale.wake_ms):
        return "idle_after and wake_timeout need `min: 0`"
    if not all(0 <= one <= DURATION_MS_MAX for one in (scale.idle_ms, scale.wake_ms)):
        return f"idle_after and wake_timeout must be at most {DURATION_MS_MAX} ms"
    if not 1 <= (scale.min or 1) <= scale.max <= REPLICAS_MAX:
        return f"max must be 1 to {REPLICAS_MAX}, and min at most max"
    is_valid = all(0 <= one <= _TARGET_MAX for one in (scale.cpu_percent, scale.connections))
    return "" if is_valid else f"cpu and connections must be at most {_TARGET_MAX}"


def problem_of(spec: JobSpec) -> str:
    """What is wrong with the fields that say how a service is replaced and ended, or ""."""
    if problem := _why_not_stopping(spec) or _why_not_publishing(spec):
        return problem
    given = (spec.replicas, spec.drain_ms, spec.lifetime, spec.watch)
    if given == (None, DEFAULT_DRAIN_MS, "forever", None):
        return ""
    if spec.type != "service":
        return "only a service has replicas, drain, lifetime and watch"
    if spec.lifetime not in LIFETIMES:
        return f"lifetime must be {' or '.join(LIFETIMES)}"
    if not 0 <= spec.drain_ms <= DURATION_MS_MAX:
        return f"drain_ms must be 0 to {DURATION_MS_MAX}"
    if spec.watch and (problem := cache.why_not_files(spec.watch, has_expressions=False)):
        return f"watch: {problem}"
    return "" if spec.replicas is None else why_not_replicas(spec, spec.replicas)


def _why_not_publishing(spec: JobSpec) -> str:
    if not spec.publish:
        return ""
    if spec.type != "service" or not spec.listens or not 0 < spec.publish <= PORT_MAX:
        return f"publish must be 1 to {PORT_MAX}, and needs a service with a port"
    if spec.foreach or spec.foreach_items or spec.foreach_of:
        return "publish cannot be combined with foreach"
    why = why_not_published(spec.publish, port=spec.port, lifetime=spec.lifetime)
    return why and f"publish {why}"


def _why_not_stopping(spec: JobSpec) -> str:
    given = (spec.listens, spec.update, spec.stop_signal, spec.stop_scope)
    if given == (True, "start_first", "SIGTERM", "all"):
        return ""
    if spec.type != "service":
        return "only a service has port, update, stop_signal and stop_scope"
    choices = {"update": UPDATES, "stop_signal": STOP_SIGNALS, "stop_scope": STOP_SCOPES}
    for name, options in choices.items():
        if getattr(spec, name) not in options:
            return f"{name} must be one of {', '.join(options)}"
    asks_port = spec.port or (spec.health is not None and spec.health.kind == "http")
    return "port: none excludes a port and an http check" if asks_port and not spec.listens else ""


def why_not_replicas(spec: JobSpec, scale: ReplicasSpec) -> str:
    """Why the service cannot have so many replicas, or ""."""
    if problem := why_not_scale(scale):
        return f"replicas: {problem}"
    if len(spec.id) > NAME_CHARS_MAX:
        return f"a service with replicas has an id of at most {NAME_CHARS_MAX} characters"
    if spec.foreach or spec.foreach_items or spec.foreach_of or spec.instance_of:
        return "replicas cannot be combined with foreach"
    if not scale.min and not (spec.listens and is_deployed(spec)):
        return "`min: 0` needs a port, whose connections wake the service, and no `lifetime: run`"
    if spec.concurrency:
        return "replicas cannot be combined with concurrency"
    if scale.max > 1 and is_exclusive(spec):
        return "a service with a persistent volume has one replica"
    return ""


def is_exclusive(spec: JobSpec) -> bool:
    """Whether two instances of the service must never run at once."""
    return bool(persistent(spec))


def is_deployed(spec: JobSpec) -> bool:
    """Whether a deploy puts the job in place of the service of its name."""
    return spec.type == "service" and spec.lifetime != "run"
