"""A master that lags behind does not take a moved or collected object for a lost one."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from titan.fsm.state.model import Blob
from titan.master.objects.storage import ObjectStorage
from titan.spec.objects import StoredObject
from titan.wire.object_http import BadObject

OLD = StoredObject(store="old", name="1", part_bytes=1, checksums=b"")
BLOB = Blob(digest="a" * 64, size=1, holders=(), stored=OLD)
MOVED = replace(BLOB, stored=replace(OLD, store="new"))


@pytest.mark.parametrize(("current", "reports"), [([], 0), ([MOVED], 0), ([BLOB], 1)])
async def test_only_an_object_that_is_still_current_is_reported_as_damaged(current, reports):
    state, record = SimpleNamespace(blobs={BLOB.digest: BLOB}), AsyncMock()

    async def catch_up():
        state.blobs = {one.digest: one for one in current}

    async def missing(_span):
        yield b""
        raise BadObject("missing")

    storage = ObjectStorage(
        lambda: state, secret=AsyncMock(), record=record, catch_up=catch_up, now_ms=int
    )
    storage.span, storage._read = AsyncMock(), missing
    with pytest.raises(BadObject):
        _ = [piece async for piece in storage.read(BLOB, offset=0, length=1)]
    assert record.await_count == reports
