"""Pickles and fingerprints of Titan's own structs that stay the same when a release adds a field.

msgspec pickles every field, and an older release refuses one that it does not know. A task on an upgraded
worker pickles the other tasks of its script, each with its `JobSpec`, for any worker.
"""

from __future__ import annotations

import functools
from typing import Any, Final, cast

import msgspec

from titan.spec.versions import fields_of

# Stored fingerprints cover every field of this cluster version, whatever its value.
_FINGERPRINTED_VERSION: Final = 10


def is_own_struct(kind: type) -> bool:
    """Return whether Titan defines this class as a struct."""
    return issubclass(kind, msgspec.Struct) and kind.__module__.startswith("titan.")


def for_pickle(value: msgspec.Struct) -> tuple[Any, ...]:
    """Return what `__reduce__` would, without the fields that have their defaults."""
    return _without_defaults(value, _defaults(type(value)))


def for_fingerprint(value: msgspec.Struct) -> tuple[Any, ...]:
    """The same, but keep the fields that the fingerprints of release 0.5.0 cover."""
    fields = fields_of(type(value))
    newer = {one.name: one.default for one in fields if one.since > _FINGERPRINTED_VERSION}
    return _without_defaults(value, newer)


@functools.cache
def _defaults(kind: type[msgspec.Struct]) -> dict[str, Any]:
    """Unlike `fields_of`, this evaluates no annotations. msgspec wraps an empty collection in a factory."""
    pairs = zip(reversed(kind.__struct_fields__), reversed(kind.__struct_defaults__), strict=False)
    return {name: one.factory() if hasattr(one, "factory") else one for name, one in pairs}


def _without_defaults(value: msgspec.Struct, defaults: dict[str, Any]) -> tuple[Any, ...]:
    def is_default(name: str) -> bool:
        held, default = getattr(value, name), defaults.get(name, msgspec.NODEFAULT)
        return type(held) is type(default) and held == default

    make, parts = cast("tuple[Any, Any]", value.__reduce__())
    if make is not type(value):  # a struct with keyword-only fields
        return make, (
            parts[0],
            {name: one for name, one in parts[1].items() if not is_default(name)},
        )
    count = len(parts)
    while count and is_default(value.__struct_fields__[count - 1]):
        count -= 1
    return make, parts[:count]
