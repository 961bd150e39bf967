"""Queries: every question to the state, and how one is read. Each noun has a file beside it."""

from __future__ import annotations

from typing import Any, Final, Union

import msgspec

from titan.api import (
    activity,
    attention,
    authorities,
    backups,
    blockers,
    budgets,
    calls,
    channels,
    cluster,
    code,
    coordination,
    files,
    gates,
    jobs,
    keyed_objects,
    mutations,
    names,
    namespaces,
    notes,
    objects,
    pauses,
    pipeline_changes,
    pipelines,
    plans,
    repairs,
    retention,
    runs,
    schedules,
    secrets,
    security,
    services,
    sign_in,
    steps,
    tables,
    tasks,
    teams,
    triggers,
    usage,
    volumes,
    waits,
    workers,
)
from titan.api.base import Query
from titan.wire.tagged import kinds_in

KINDS: Final = kinds_in(
    (
        activity,
        attention,
        authorities,
        backups,
        blockers,
        budgets,
        calls,
        channels,
        cluster,
        code,
        coordination,
        files,
        gates,
        jobs,
        mutations,
        repairs,
        names,
        namespaces,
        notes,
        objects,
        pauses,
        tables,
        tasks,
        pipeline_changes,
        pipelines,
        plans,
        retention,
        runs,
        schedules,
        secrets,
        security,
        services,
        sign_in,
        steps,
        teams,
        triggers,
        usage,
        volumes,
        keyed_objects,
        waits,
        workers,
    ),
    Query,
)
assert all(kind.permission for kind in KINDS)  # a query without one fails here, at import

_query_decoder: msgspec.msgpack.Decoder[Any] = msgspec.msgpack.Decoder(
    Union[KINDS]  # noqa: UP007  made from the classes
)


def decode_query(payload: bytes) -> Query:
    """The question in `payload`; raises `msgspec.DecodeError` (or its ValidationError) otherwise."""
    try:
        query: Query = _query_decoder.decode(payload)
    except (
        UnicodeDecodeError,
        RecursionError,
    ) as error:  # msgspec lets these two through as they are
        raise msgspec.DecodeError(str(error)) from error
    return query
