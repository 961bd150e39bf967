"""Verifies the files that the backups of a destination share: a share with each backup, or all at once.

The destination records where the last share ended, and which files were bad. Those are never deleted, since
each may be the last copy. Every backup checks them again, until one has replaced them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec

from titan.errors import Unavailable
from titan.ids import Digest
from titan.limits import BACKUP_VERIFY_BYTES_MIN, BACKUP_VERIFY_FILE_BYTES, BACKUP_VERIFY_ROUNDS
from titan.master.backups.place import BackupPlace

_AT_ONCE: Final = 8  # files that are being read


class _Record(msgspec.Struct, frozen=True):
    position: str = ""  # the last digest of the previous share
    bad: frozenset[Digest] = frozenset()


def files_to_copy(
    place: BackupPlace, files: Mapping[Digest, int], *, on_progress: Callable[[], object] = bool
) -> list[Digest]:
    """Return those of a new backup's `files` that the place lacks, or of which it has a bad copy."""
    known, record = place.files(), _record(place)
    shared = {digest: size for digest, size in files.items() if known.get(digest) == size}
    share = _share(shared, after=record.position)
    due = list(shared.keys() & {*share, *record.bad})
    bad = _bad(due, is_whole=partial(place.is_whole, on_progress=on_progress, may_replace=True))
    if due:
        still_bad = bad | (record.bad.difference(due) & known.keys())
        place.note_verified(msgspec.json.encode(_Record(share[-1], still_bad)))
    return [digest for digest in files if digest not in shared or digest in bad]


def bad_files(place: BackupPlace, files: Sequence[Digest]) -> frozenset[Digest]:
    """Read all these files. Return the missing and bad ones, which the next backup then replaces."""
    if bad := _bad(files, is_whole=place.is_whole):
        with suppress(Unavailable):  # The destination may be read-only here.
            record = _record(place)
            place.note_verified(msgspec.json.encode(_Record(record.position, record.bad | bad)))
    return bad


def _record(place: BackupPlace) -> _Record:
    try:
        return msgspec.json.decode(place.verified(), type=_Record)
    except (ValueError, msgspec.DecodeError):
        return _Record()


def _share(sizes: Mapping[Digest, int], *, after: str) -> list[Digest]:
    total_bytes = sum(sizes.values()) + BACKUP_VERIFY_FILE_BYTES * len(sizes)
    left_bytes = max(total_bytes / BACKUP_VERIFY_ROUNDS, BACKUP_VERIFY_BYTES_MIN)
    ordered, share = sorted(sizes), []
    start = bisect_right(ordered, after)
    for digest in ordered[start:] + ordered[:start]:
        if left_bytes <= 0:
            break
        share.append(digest)
        left_bytes -= sizes[digest] + BACKUP_VERIFY_FILE_BYTES
    return share


def _bad(digests: Sequence[Digest], *, is_whole: Callable[[Digest], bool]) -> frozenset[Digest]:
    with ThreadPoolExecutor(_AT_ONCE) as threads:
        results = zip(digests, threads.map(is_whole, digests), strict=True)
        return frozenset(digest for digest, is_good in results if not is_good)
