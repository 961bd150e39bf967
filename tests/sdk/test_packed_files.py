"""Files of a pack come many to a request, and no request is larger than a client's memory allows."""

from __future__ import annotations

from pathlib import Path

import pytest

from titan.ids import Digest
from titan.limits import MIB
from titan.sdk.artifacts import PackedFile, spans_of

A, B = Digest("a" * 64), Digest("b" * 64)


def test_a_span_ends_at_a_gap_at_its_size_and_with_its_pack() -> None:
    places = [(B, 0, 1), (A, 5, 5), (A, 0, 5), (A, 0, 0), (A, 10, 1), (A, 20, 1)]
    files = [PackedFile(pack, at * MIB, size * MIB, 0, Path()) for pack, at, size in places]
    spans = [(one.pack, one.start // MIB, one.end // MIB) for one in spans_of(files)]
    assert spans == [(A, 0, 5), (A, 5, 11), (A, 20, 21), (B, 0, 1)]


def test_a_file_that_cannot_be_written_leaves_nothing_behind(tmp_path: Path) -> None:
    (tmp_path / "taken").mkdir()
    [span] = spans_of([PackedFile(A, 7, 2, 0o644, tmp_path / "taken")])
    with pytest.raises(IsADirectoryError):
        span.write(b"xy")
    assert [one.name for one in tmp_path.iterdir()] == ["taken"]
