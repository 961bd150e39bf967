"""Finds and damages the blobs in a master's data directory, whether they are packed or not."""

import hashlib
import math
import os
from contextlib import suppress
from functools import partial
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


def good_digests_in(data: Path) -> set[str]:
    """Reads all content, without putting anything aside."""
    packs, good = Packs(data / "blobs", is_read_only=True), set()
    for digest in digests_in(data):
        for read in (
            partial(packs.read, digest),
            (data / "blobs" / digest[:2] / digest).read_bytes,
        ):
            with suppress(OSError):
                if hashlib.sha256(read() or b"").hexdigest() == digest:
                    good.add(digest)
    return good


def make_unreadable(path: Path) -> None:
    """Permissions do not stop root, but nobody can open a link to itself."""
    link = path.with_suffix(".link")
    link.symlink_to(path.name)
    link.replace(path)


def file_of(data: Path, digest: str) -> Path:
    pack = Packs(data / "blobs", is_read_only=True).path_of(digest)
    return pack or data / "blobs" / digest[:2] / digest


def damage(data: Path, digest: str) -> None:
    if (path := file_of(data, digest)).suffix:
        damage_packed(data, digest)
    else:
        with path.open("r+b") as file:
            os.pwrite(file.fileno(), bytes([file.read(1)[0] ^ 1]), 0)


FAULTS = (
    lambda data, digest: file_of(data, digest).unlink(),
    lambda data, digest: make_unreadable(file_of(data, digest)),
    damage,
)
