"""Finds the blobs that a command, an attempt or a namespace refers to."""

from __future__ import annotations

import functools
import typing
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import msgspec

from titan.fsm.files import blob_refs
from titan.fsm.state.model import State
from titan.ids import Digest
from titan.spec.namespaces import namespace_of
from titan.spec.versions import structs_in


def digests_in(value: object) -> Iterator[Digest]:
    """Yield the values of all fields typed `Digest`, at any depth."""
    if isinstance(value, msgspec.Struct):
        for name in _fields(type(value)):
            if held := getattr(value, name):
                yield from digests_in(held)
    elif isinstance(value, dict | tuple | list):
        for one in value.values() if isinstance(value, dict) else value:
            yield from digests_in(one)
    elif isinstance(value, str):
        yield Digest(value)


@functools.cache
def _fields(kind: type[msgspec.Struct]) -> tuple[str, ...]:
    fields = msgspec.structs.fields(kind)
    return tuple(one.name for one in fields if _has_digest(one.type) or any(structs_in(one.type)))


def _has_digest(hint: Any) -> bool:
    return hint is Digest or any(map(_has_digest, typing.get_args(hint)))


def references(
    state: State, is_visible: Callable[[str], bool]
) -> Iterator[tuple[str, Iterable[Digest]]]:
    """Yield namespaces with blobs that they use, in small batches; the state may change in between.

    Log packs are left out, because one pack holds the logs of several namespaces.
    """
    for key, artifact in list(state.artifact_keys.items()):
        if is_visible(namespace := namespace_of(key)):
            yield namespace, (artifact.digest,)
    for key, saved in list(state.pipelines.items()):
        if is_visible(namespace := namespace_of(key)):
            yield from [(namespace, version.digests) for version in saved.versions.values()]
    runs = [run for run in reversed(state.runs.values()) if is_visible(run.namespace)]
    for run in runs:
        yield run.namespace, blob_refs.of_run(msgspec.structs.replace(run, jobs={}))
        for table in (state.artifacts, state.checkpoints, state.steps):
            for record in list(table.get(run.id, {}).values()):
                yield run.namespace, digests_in(record)
    for run in runs:
        for job in list(run.jobs.values()):
            yield run.namespace, blob_refs.of_jobs((job,))
