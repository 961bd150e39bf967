"""Large arguments of calls: storing them, and `client.put`."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import io
from collections.abc import Mapping
from typing import TypeVar

from titan.common.concurrently import each
from titan.errors import UserError
from titan.ids import Digest
from titan.limits import (
    BLOB_CACHED_BYTES_MAX,
    BLOB_GROUPS_AT_ONCE,
    CALL_SNAPSHOTS_BYTES_MAX,
    CALL_UPLOADS_AT_ONCE,
    VALUE_TWICE_BYTES_MAX,
)
from titan.sdk.blobs import BlobsApi
from titan.sdk.graph.task import check_size
from titan.sdk.graph.values import Snapshots, ValueRef
from titan.spec.call_buffers import Buffers
from titan.wire.blob_transfer import in_groups

T = TypeVar("T")


class ValuesApi(BlobsApi):
    """Values that a client stores for its calls."""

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
