"""Spans on their way to a receiver: OTLP over HTTP, in protobuf.

What may be repeated is told apart from what the receiver will never take (OTLP 1.x, "OTLP/HTTP Response").
"""

from __future__ import annotations

import asyncio
import gzip
from collections.abc import Mapping, Sequence
from typing import Any, Final

from titan.common.extras import install_hint
from titan.errors import UserError
from titan.master.process.outbound import post
from titan.master.traces.settings import Settings
from titan.master.traces.spans import Span

_TRY_AGAIN: Final = (429, 502, 503, 504)
_SAMPLED: Final = 1
_FAILED: Final = 2  # `Status.StatusCode`


def needed() -> Any:
    """The messages of the protocol. Raises `UserError` when the library is not installed."""
    try:
        from opentelemetry.proto.collector.trace.v1 import trace_service_pb2
    except ImportError:
        raise UserError(
            "traces need the library opentelemetry-proto",
            hint=f"on every master, run: {install_hint('otel')}",
        ) from None
    return trace_service_pb2


def encoded(spans: Sequence[Span], resource: Mapping[str, str], *, version: str) -> bytes:
    """An `ExportTraceServiceRequest`."""
    request = needed().ExportTraceServiceRequest()
    group = request.resource_spans.add()
    for name, text in resource.items():
        group.resource.attributes.add(key=name).value.string_value = text
    scope = group.scope_spans.add()
    scope.scope.name, scope.scope.version = "titan", version
    add = scope.spans.add
    for one in spans:
        span = add(
            trace_id=bytes.fromhex(one.context.trace),
            span_id=bytes.fromhex(one.context.span),
            parent_span_id=bytes.fromhex(one.parent),
            flags=_SAMPLED,
            name=one.name,
            kind=one.kind,
            start_time_unix_nano=one.start_ms * 1_000_000,
            end_time_unix_nano=one.end_ms * 1_000_000,
        )
        for name, value in one.attributes:
            if isinstance(value, int):
                span.attributes.add(key=name).value.int_value = value
            else:
                span.attributes.add(key=name).value.string_value = value
        if one.error is not None:
            span.status.code, span.status.message = _FAILED, one.error
    data: bytes = request.SerializeToString()
    return data


async def send(settings: Settings, body: bytes) -> int:
    """Try once; how many of the spans were refused. Raises `DeliveryError`."""
    headers = {**settings.headers, "Content-Type": "application/x-protobuf"}
    if settings.is_compressed:
        body, headers["Content-Encoding"] = await asyncio.to_thread(gzip.compress, body), "gzip"
    _, said = await post(
        settings.url, body, headers=headers, retryable=_TRY_AGAIN, tls=settings.tls
    )
    return _refused(said)


def _refused(said: bytes) -> int:
    from google.protobuf.message import DecodeError

    answer = needed().ExportTraceServiceResponse()
    try:
        answer.ParseFromString(said)
    except DecodeError:
        return 0  # it has taken them, and says so in a way of its own
    return int(answer.partial_success.rejected_spans)
