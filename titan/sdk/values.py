"""Large arguments of calls: storing them, and `client.put`."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import io
from collections.abc import Mapping, Sequence
from typing import Any, TypeVar

from msgspec.structs import replace

from titan.common.concurrently import each
from titan.common.user_log import warn
from titan.errors import NotFound, ProtocolError, UserError
from titan.ids import Digest
from titan.limits import (
    BLOB_CACHED_BYTES_MAX,
    BLOB_GROUPS_AT_ONCE,
    CALL_SNAPSHOTS_BYTES_MAX,
    CALL_UPLOADS_AT_ONCE,
    LIST_PAGE_MAX,
    VALUE_TWICE_BYTES_MAX,
)
from titan.sdk.blobs import BlobsApi
from titan.sdk.graph.task import check_size
from titan.sdk.graph.values import Snapshots, ValueRef
from titan.spec.call_buffers import Buffers
from titan.spec.model import JobSpec
from titan.spec.version_gates import Since
from titan.wire.blob_transfer import in_groups
from titan.wire.messages import BlobList, BlobMissing

T = TypeVar("T")


class ValuesApi(BlobsApi):
    """Values that a client stores for its calls."""

    _carries_notes = _has_warned_of_notes = _has_warned_of_files = _has_warned_of_setup = False
    _has_warned_of_dropped = _has_warned_of_work = False
    _run_with_upstream_read = ""

    async def put(self, value: T, *, serializer: str = "") -> ValueRef[T]:
        """Stores a value once and returns a reference that any number of calls can take in its place.

        Later changes to the object do not affect the stored value. It is kept while a retained run uses
        it, and by default for at least half an hour after it was stored or submitted. `serializer` is
        as in `task`. By default, only a value that has no other form is pickled, which `task.submit`
        and tasks with a serializer can take. Raises `TypeError` if the value cannot be serialized, and
        `LimitExceeded` if it is too large.
        """
        if serializer not in ("", "pickle", "cloudpickle"):
            raise UserError(f"unknown serializer {serializer!r}", hint='"pickle" or "cloudpickle"')
        content, stored = await asyncio.to_thread(_serialized, value, serializer)
        await self._put(stored.digest, len(content), content.open)
        if not stored.is_exact and stored.size <= VALUE_TWICE_BYTES_MAX:
            with contextlib.suppress(TypeError):  # a task that pickles then refuses it
                stored.pickled = await self.put(value, serializer="cloudpickle")
        return stored

    @functools.cached_property
    def _snapshots(self) -> Snapshots:
        """For calls that are submitted one by one with the same argument."""
        return Snapshots(bytes_max=CALL_SNAPSHOTS_BYTES_MAX)

    async def _renew_values(self, digests: tuple[Digest, ...]) -> None:
        """Extends the leases of values from `put`. Raises `NotFound` if one has expired."""
        for start in range(0, len(digests), LIST_PAGE_MAX):
            gone = await self._transport.call(
                BlobMissing(digests=digests[start : start + LIST_PAGE_MAX])
            )
            if not isinstance(gone, BlobList):
                raise ProtocolError(f"expected BlobList, got {type(gone).__name__}")
            if gone.digests:
                raise NotFound(
                    f"the value {gone.digests[0][:12]} from client.put is not in this cluster",
                    hint="a value that no run uses expires; put it again",
                )

    async def _has_notes(self) -> bool:
        """Whether the cluster carries notes. Warns once if not: only a function's process knows whether
        its result has any."""
        if not self._carries_notes:
            self._carries_notes = await self._has_version(Since.VALUE_NOTES)
        if not self._carries_notes and not self._has_warned_of_notes:
            self._has_warned_of_notes = True
            warn(
                "older_cluster",
                "until this cluster's upgrade is finished, arguments and results lose types like "
                "Counter and NumPy scalars, and shared objects are copied; serializer='pickle' keeps "
                "them",
                once=False,
            )
        return self._carries_notes

    async def _readable(self, specs: Sequence[JobSpec], *, bundle: Digest) -> tuple[JobSpec, ...]:
        """The calls as the cluster can store them: before version 8, without notes and cache keys.

        `bundle`: the project of those that name none.
        """
        calls = [one.call for one in specs if one.call is not None]
        is_new = any(one.key or one.alias or one.returns_plain for one in calls)
        has_keys = not is_new or await self._has_version(Since.CALL_CACHE)
        if (all(one.serializer for one in calls) or await self._has_notes()) and has_keys:
            return tuple(_with_project_in_alias(one, bundle) for one in specs)
        older: dict[str, Any] = {"notes": b"", "key": (), "alias": (), "returns_plain": False}
        return tuple(replace(one, call=one.call and replace(one.call, **older)) for one in specs)

    async def _of_program(self, specs: Sequence[JobSpec], program: str) -> tuple[JobSpec, ...]:
        """A program that runs again must not find what its earlier calls did to modules."""
        if not await self._has_version(Since.CALL_PROGRAM):
            return tuple(specs)
        return tuple([replace(one, program=program) if one.call else one for one in specs])

    async def _store_blobs(self, blobs: Mapping[Digest, bytes]) -> None:
        """Large arguments, before anything refers to them. What the cluster has is not sent."""
        if not blobs:
            return
        alone = dict(blobs)
        small = {key: data for key, data in blobs.items() if len(data) <= BLOB_CACHED_BYTES_MAX}

        async def store_group(group: Mapping[Digest, bytes]) -> None:
            if len(group) > 1 and await self._put_group(group):
                for digest in group:
                    del alone[digest]

        async def store(digest: Digest) -> None:
            await self._put(
                digest, len(blobs[digest]), functools.partial(io.BytesIO, blobs[digest])
            )

        await each(list(in_groups(small)), store_group, at_once=BLOB_GROUPS_AT_ONCE)
        await each(alone, store, at_once=CALL_UPLOADS_AT_ONCE)


def _with_project_in_alias(spec: JobSpec, bundle: Digest) -> JobSpec:
    """An alias tells what the source says, so it does not hold once the job is given other code."""
    if spec.call is None or not spec.call.alias:
        return spec
    alias = ((spec.bundle or bundle).encode(), *spec.call.alias)
    return replace(spec, call=replace(spec.call, alias=alias))


def _serialized(value: T, serializer: str) -> tuple[Buffers, ValueRef[T]]:
    from titan.calls import pickles, values
    from titan.spec.call_values import CannotTravel

    is_exact, has_notes = True, False
    if serializer:
        with_code = serializer == "cloudpickle"
        content = pickles.serialize(value, "the value", with_code=with_code, prefix=values.PICKLED)
    else:
        try:
            content, survey = values.encode_stored(value)
        except CannotTravel as error:  # such as a model, or a table without pyarrow
            content, pickled = _serialized(value, "cloudpickle")
            pickled.why_pickled = str(error)
            return content, pickled
        is_exact = survey.is_exact
        has_notes = not is_exact or bool(survey.shared) or survey.has_new_format
    check_size(len(content), "the value")
    digest, is_pickled = Digest(content.sha256()), bool(serializer)
    return content, ValueRef(
        digest, len(content), is_pickled=is_pickled, is_exact=is_exact, has_notes=has_notes
    )
