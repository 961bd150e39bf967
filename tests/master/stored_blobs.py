"""Finds and damages the blobs in a master's data directory, whether they are packed or not."""

import math
from pathlib import Path

from titan.master.blobs.packs import Packs


def digests_in(data: Path) -> set[str]:
    files = {path.name for path in data.glob("blobs/??/*") if not path.suffix}
    return files.union(Packs(data / "blobs", is_read_only=True).older_than(math.inf))


def damage_packed(data: Path, digest: str) -> None:
    pack, record = Packs(data / "blobs", is_read_only=True)._find(digest)
    with pack.path.open("r+b") as file:
        file.seek(record.offset)
        (first,) = file.read(1)
        file.seek(record.offset)
        file.write(bytes([first ^ 1]))
