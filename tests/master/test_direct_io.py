"""Blobs that are written past the page cache have exactly their bytes, on any file system."""

import errno
import fcntl
import os
import random

import pytest

from tests.master.test_blobs import DATA, DIGEST, pieces
from titan.limits import BLOB_BATCH_BYTES, BLOB_CACHED_BYTES_MAX
from titan.master.blobs.direct_io import write_at
from titan.master.blobs.store import BlobStore
from titan.master.blobs.uploads import Uploads

CONTENT = random.Random(0).randbytes(2 * BLOB_BATCH_BYTES + 12_345)
SIZES = (0, 1, 4095, 4096, 4097, BLOB_CACHED_BYTES_MAX, BLOB_BATCH_BYTES, BLOB_BATCH_BYTES + 1)


def is_direct(fd):
    return bool(fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_DIRECT)


@pytest.mark.parametrize("disk", ["real", "refuses", "writes_half"])
def test_any_pieces_at_any_offset(tmp_path, monkeypatch, disk):
    plain = os.pwrite

    def pwrite(fd, data, offset):
        if is_direct(fd):
            assert offset % 4096 == len(data) % 4096 == 0
            if disk == "refuses":
                raise OSError(errno.EINVAL, "Invalid argument")
        return plain(fd, data[: max(4096, len(data) // 8192 * 4096)] if half else data, offset)

    half = disk == "writes_half"
    monkeypatch.setattr(os, "pwrite", pwrite)
    for seed in range(12):
        chance, at, path = random.Random(seed), 0, tmp_path / "file"
        with path.open("wb") as file:
            while at < len(CONTENT):
                batch, start = [], at
                for size in chance.choices(SIZES, k=chance.randint(1, 4)):
                    batch.append(CONTENT[at : at + size])
                    at += len(batch[-1])
                write_at(file.fileno(), batch, offset=start)
                assert not is_direct(file.fileno())
                assert path.stat().st_size == at, seed
        assert path.read_bytes() == CONTENT, seed


async def test_an_upload_resumes_after_a_write_failed_for_bytes_that_were_hashed(
    tmp_path, monkeypatch
):
    store, plain = BlobStore(tmp_path / "blobs"), os.pwrite
    uploads = Uploads(store)

    def fills_up(fd, data, offset):
        if offset >= 409_600:
            raise OSError(errno.ENOSPC, "No space left on device")
        return plain(fd, data[: 409_600 - offset], offset)

    with monkeypatch.context() as patch:
        patch.setattr(os, "pwrite", fills_up)
        with pytest.raises(OSError, match="No space left"):
            await uploads.receive(DIGEST, len(DATA), pieces(DATA))
    assert uploads.offset(DIGEST) == 409_600
    await uploads.receive(DIGEST, len(DATA), pieces(DATA[409_600:]), offset=409_600)
    assert store.path(DIGEST).read_bytes() == DATA


def test_only_the_unaligned_ends_go_through_the_page_cache(tmp_path, monkeypatch):
    writes, flags = [], [0]

    def control(_fd, command, value=0):  # the same on a file system without direct writes
        if command == fcntl.F_SETFL:
            flags[0] = value
        return flags[0]

    def pwrite(fd, data, offset):
        writes.append((offset, len(data), is_direct(fd)))
        return len(data)

    with (tmp_path / "file").open("wb") as file, monkeypatch.context() as patch:
        patch.setattr(fcntl, "fcntl", control)
        patch.setattr(os, "pwrite", pwrite)
        write_at(file.fileno(), [CONTENT[:409_600]], offset=96)
    assert writes == [(96, 4000, False), (4096, 405_504, True), (409_600, 96, False)]
