"""A value of any message, command or query, made of its declaration: small and about nothing."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec import inspect


def sample(kind: type[msgspec.Struct], **known: Any) -> Any:
    """What has no default is made up; fields named in `known` get that value, where there are such."""
    info = inspect.type_info(kind)
    assert isinstance(info, inspect.StructType)
    given = {field.name: _value(field.type, known) for field in info.fields if field.required}
    given |= {name: value for name, value in known.items() if name in kind.__struct_fields__}
    return kind(**given)


def _value(info: inspect.Type, known: dict[str, Any]) -> Any:
    match info:
        case inspect.Metadata():
            return _value(info.type, known)
        case inspect.StrType():
            return "x"
        case inspect.BytesType():
            return b"x"
        case inspect.BoolType():
            return False
        case inspect.IntType() | inspect.FloatType():
            return 1
        case inspect.NoneType():
            return None
        case inspect.DictType():
            return {}
        case inspect.VarTupleType() | inspect.ListType():
            return ()
        case inspect.UnionType():
            return _value(info.types[0], known)
        case inspect.StructType():
            return sample(info.cls, **known)
    raise AssertionError(f"no sample of {info}")
