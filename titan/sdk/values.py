"""Serializing a value for `client.put`."""

from __future__ import annotations

import contextlib
from typing import TypeVar

from titan.ids import Digest
from titan.sdk.graph.task import check_size
from titan.sdk.graph.values import ValueRef
from titan.spec.call_buffers import Buffers

T = TypeVar("T")


def serialized(value: T, serializer: str) -> tuple[Buffers, ValueRef[T]]:
    from titan.calls import pickles, values
    from titan.spec.call_values import CannotTravel

    content, has_code = None, False
    if not serializer:
        with contextlib.suppress(CannotTravel):  # such as a model, or a table without pyarrow
            content = values.encode_exact(value)
    if content is None:
        made = pickles.Pickled(
            value,
            "the value",
            with_code=serializer != "pickle",
            prefix=values.PICKLED,
            stamps_code=True,
        )
        content, has_code = made.data, made.has_code
        if made.contents.arrays:
            made.contents.warn_of_copies([("the value", value)], name="put")
    check_size(len(content), "the value")
    return content, ValueRef(Digest(content.sha256()), len(content), has_code=has_code)
