"""The JSON schemas of a function's annotations, for callers outside Python."""

from __future__ import annotations

import inspect
import typing
from collections.abc import Callable
from typing import Any

import msgspec

from titan.calls.parameters import hints_of
from titan.calls.signature import json_parameters
from titan.limits import SIGNATURE_BYTES_MAX
from titan.spec.task_signature import REF, Schema, TaskSignature


def signature_of(function: Callable[..., Any]) -> bytes:
    """Return an encoded `TaskSignature`. A type without a schema must not prevent a deploy."""
    hints = json_parameters(function)
    result = hints_of(function).get("return", Any)
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        result = list.__class_getitem__(next(iter(typing.get_args(result)), Any))
    for returned in (result, Any):
        try:
            data = msgspec.json.encode(_described(hints, result=returned))
        except Exception:  # noqa: S112 - users' classes make their own schemas
            continue
        if len(data) <= SIGNATURE_BYTES_MAX:
            return data
    return msgspec.json.encode(TaskSignature(structured={name: {} for name in hints}))


def _described(hints: dict[str, Any], *, result: Any) -> TaskSignature:
    models: dict[str, Schema] = {}

    def of_model(kind: Any) -> Schema:
        if not hasattr(kind, "model_json_schema"):
            raise NotImplementedError
        schema: Schema = kind.model_json_schema(ref_template=REF.format(name="{model}"))
        models.update(schema.pop("$defs", {}))
        return schema

    (*given, returned), components = msgspec.json.schema_components(
        [*hints.values(), result], schema_hook=of_model, ref_template=REF
    )
    return TaskSignature(
        structured=dict(zip(hints, given, strict=True)),
        result=returned,
        components=components | models,
    )
