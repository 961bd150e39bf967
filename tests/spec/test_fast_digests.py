"""A file has the same fast digest whether threads hash it or it arrives in pieces."""

import random

import pytest
from blake3 import blake3

from titan.files.fast_digests import SEGMENT_BYTES, is_fast_digest, new_hasher
from titan.files.fileset import digest_of

DATA = random.Random(0).randbytes(2 * SEGMENT_BYTES + 1)


def streamed(data, piece_bytes=3_000_001):
    hasher = new_hasher(is_fast=True)
    for at in range(0, len(data), piece_bytes):
        hasher.update(data[at : at + piece_bytes])
    hasher.update(b"")
    return hasher.hexdigest()


@pytest.mark.parametrize("size", [0, SEGMENT_BYTES, SEGMENT_BYTES + 1, len(DATA) - 1, len(DATA)])
def test_files_and_streams_agree(tmp_path, size):
    (tmp_path / "file").write_bytes(DATA[:size])
    digest = digest_of(tmp_path / "file", is_fast=True)
    assert is_fast_digest(digest)
    assert digest == streamed(DATA[:size]) == streamed(DATA[:size], len(DATA))


def test_every_segment_and_their_order_count():
    first, second = DATA[:SEGMENT_BYTES], DATA[SEGMENT_BYTES:-1]
    hashes = blake3(first).digest() + blake3(second).digest()
    blobs = [first, first + second, second + first, first + first, DATA, hashes]
    assert len(set(map(streamed, blobs))) == len(blobs)
