"""Copies of a history segment with other IDs and times, which cost a tenth of applying their runs."""

from __future__ import annotations

import random
import re
from typing import Final

import msgspec
from msgspec.structs import replace

from titan.api.history import Segment
from titan.fsm.archive.rows import Record
from titan.ids import Digest
from titan.master.history import segments

_DIGITS: Final = bytes.maketrans(bytes(range(256)), b"0123456789abcdefghjkmnpqrstvwxyz" * 8)
# A run ID, or a time of this century in MessagePack. A new one has the same length.
_VARYING: Final = re.compile(rb"(\xb6r-[0-9a-z]{20}|\xcf\x00\x00[\x01-\x03].{5})", re.DOTALL)


class Original:
    """The runs of a segment, split at their IDs and times."""

    def __init__(self, data: bytes) -> None:
        runs = [(entry.head, records) for entry, _, records in segments.read_all(data)]
        self._pieces = _VARYING.split(msgspec.msgpack.encode(runs))
        self._values = list(dict.fromkeys(self._pieces[1::2]))

    def copy(self, rng: random.Random, *, earlier_ms: int) -> bytes:
        """Return a new segment."""
        new = {old: _changed(old, rng, earlier_ms=earlier_ms) for old in self._values}
        pieces, writer = self._pieces.copy(), segments.Writer()
        pieces[1::2] = map(new.__getitem__, pieces[1::2])
        runs = msgspec.msgpack.decode(b"".join(pieces), type=list[tuple[msgspec.Raw, list[Record]]])
        for head, records in runs:
            writer.add(bytes(head), records)
        return writer.close()


def _changed(old: bytes, rng: random.Random, *, earlier_ms: int) -> bytes:
    if old[1:3] == b"r-":
        return old[:3] + rng.randbytes(20).translate(_DIGITS)
    return old[:1] + (int.from_bytes(old[1:]) - earlier_ms).to_bytes(8)


def earlier(segment: Segment, *, digest: Digest, by_ms: int) -> Segment:
    """Return the record of a copy."""
    names = ("first_ms", "last_ms", "created_ms", "latest_ms")
    times = {name: getattr(segment, name) - by_ms for name in names}
    files = {
        name: replace(one, ended_ms=one.ended_ms - by_ms) for name, one in segment.files.items()
    }
    return replace(segment, digest=digest, files=files, **times)
