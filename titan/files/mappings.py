"""Files that a process can write through memory. Such writes send no inotify event."""

from __future__ import annotations

import contextlib
import os


def mapped_files(root: str, *, pid: int) -> set[str]:
    """Those below the folder, by their names in it. Raises `OSError`."""
    with open(f"/proc/{pid}/maps", "rb") as maps:
        rows = [line.rstrip(b"\n").split(maxsplit=5) for line in maps if b" rw-s " in line]
    prefix = os.fsencode(os.path.join(os.path.realpath(root), "")) if rows else b""  # noqa: PTH118
    return {os.fsdecode(row[-1][len(prefix) :]) for row in rows if row[-1].startswith(prefix)}


def stamp_next_write(path: str) -> None:
    """Only the first write to a clean page changes the file's times, so clean its pages."""
    with contextlib.suppress(OSError), open(path, "rb") as file:
        os.fsync(file.fileno())  # noqa: TID251 - not for durability
