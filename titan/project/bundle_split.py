"""Packing a large project as a split bundle (`bundle_parts.py`), so that an edit changes few blobs.

Files are sorted and cut into groups. Whether a group ends depends on the name and size of its last file
alone, so an edit leaves the other groups as they are, and the same files give the same digest on every
machine, unless a large project meets another version of zlib-ng. Only groups that the stat index does not
know, or that the cluster lacks, are read. Everything blocks.
"""

from __future__ import annotations

import copy
import hashlib
import os
import tempfile
import threading
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple

import msgspec

from titan.common import progress
from titan.ids import Digest
from titan.limits import KIB, MIB, PACKING_THREADS_MAX
from titan.project.bundle_entry import NAME_CODEC, Entry, changed, unreadable
from titan.project.bundle_parts import PIECE_BYTES, Kind, ListedGroup, Member
from titan.project.stat_index import Pieces, StatIndex, Status, key_of
from titan.spec.blob_index import BlobIndex
from titan.spec.sealed import EMPTY_LISTING

# Changing any of these changes the digests of projects.
_SPLIT_FROM_BYTES: Final = 256 * KIB
_ENTRY_BYTES: Final = 512  # added to each file, so that many tiny files also make several groups
_GROUP_BYTES: Final = 96 * KIB  # the mean, were there no maximum
_GROUP_BYTES_MAX: Final = 192 * KIB
_SECTION_GROUPS: Final = 32
_SECTION_GROUPS_MAX: Final = 128
_TIMES_PER_PART: Final = 512
_LEVEL: Final = 6
# zlib-ng at this level takes half the time or less, for up to 7 % more bytes. Smaller projects would
# save too little to be worth new digests, which are part of cache keys.
_FAST_LEVEL: Final = 3
_FAST_FROM_BYTES: Final = 8 * MIB
_SAMPLE_BYTES: Final = 64 * KIB
_PAYS_BELOW: Final = 0.95


class _Packed(NamedTuple):
    row: ListedGroup
    pieces: Pieces


class _Compressor(NamedTuple):
    compress: Callable[[bytearray, int], bytes]
    level: int
    name: bytes = b""  # part of the keys in the stat index


_STANDARD: Final = _Compressor(zlib.compress, _LEVEL)


def _fast_compressor() -> _Compressor:
    try:
        from zlib_ng import zlib_ng
    except ImportError:  # in a job whose Python is not its worker's
        return _STANDARD
    return _Compressor(zlib_ng.compress, _FAST_LEVEL, str(zlib_ng.ZLIBNG_VERSION).encode())


def is_worth_splitting(entries: Iterable[Entry]) -> bool:
    """Whether one archive would be much more than an edit uploads."""
    return sum(one.size + _ENTRY_BYTES for one in entries) > _SPLIT_FROM_BYTES


def is_worth_fast_packing(entries: Iterable[Entry]) -> bool:
    """Whether compression would be much of the first run's time."""
    return sum(one.size for one in entries) >= _FAST_FROM_BYTES


class Parts:
    """The blobs of a split bundle and of its times. Owns a temporary file: close it."""

    def __init__(self, *, is_fast: bool = False) -> None:
        self._compressor = _fast_compressor() if is_fast else _STANDARD
        self.sizes: dict[Digest, int] = {}  # of all blobs
        self.sections: list[BlobIndex] = []
        self.roots: list[BlobIndex] = []  # the bundle, then its times if it has any
        self.probably_new: list[BlobIndex] = []  # sections with files that the stat index lacked
        self._spool = tempfile.SpooledTemporaryFile(PIECE_BYTES, prefix="titan-bundle-")  # noqa: SIM115
        self._offsets: dict[Digest, int] = {}
        self._unread: dict[Digest, list[Entry]] = {}  # known from the stat index
        self._index: StatIndex | None = None
        self._lock = threading.Lock()

    def pack(self, entries: list[Entry], *, index: StatIndex | None) -> None:
        """Add the files, which are sorted by name. Raises `InvalidSpec` and `Conflict`."""
        self._index = index
        for section in _sections(self._pack_groups(list(_groups(entries)))):
            listing = zlib.compress(msgspec.msgpack.encode([one.row for one in section]), _LEVEL)
            pieces = [digest for one in section for digest, _ in one.pieces]
            self.sections.append(self._add_index([self._add(listing), *pieces]))
            if any(one not in self._unread for one in pieces):
                self.probably_new.append(self.sections[-1])
        self.roots.append(self._add_index([one.digest for one in self.sections], is_nested=True))
        if index is not None:
            index.save()

    def with_private(self, entries: list[Entry]) -> Parts:
        """Return these parts followed by sealed files. Both share the temporary file."""
        whole = copy.copy(self)
        whole.sizes, whole.probably_new = dict(self.sizes), list(self.probably_new)
        whole.sections, whole.roots = list(self.sections), []
        whole.sections.append(whole._add_index([whole._add(EMPTY_LISTING)]))
        whole.pack(entries, index=None)
        whole._index = self._index
        whole.roots += self.roots[1:]
        return whole

    def add_times(self, times: Mapping[bytes, int]) -> bytes:
        """Add modification times. Returns the content of their index."""
        chunks: list[dict[bytes, int]] = [{}]
        for name in sorted(times):
            chunks[-1][name] = times[name]
            if _hash(b"times" + name) % _TIMES_PER_PART == 0:
                chunks.append({})
        blobs = (zlib.compress(msgspec.msgpack.encode(one), 1) for one in chunks if one)
        self.roots.append(self._add_index(list(map(self._add, blobs))))
        return self.roots[-1].content

    def read(self, digest: Digest) -> bytes:
        """The content of a blob. Raises `Conflict` if its files have changed since `pack`."""
        if digest not in self._offsets:
            group = self._unread[digest]
            self._read_group(group)
            if digest not in self._offsets:
                assert self._index is not None
                self._index.discard()
                raise changed(group[0].name + (" or a file after it" if group[1:] else ""))
        with self._lock:
            self._spool.seek(self._offsets[digest])
            return self._spool.read(self.sizes[digest])

    def close(self) -> None:
        """Remove the temporary file."""
        self._spool.close()

    def _pack_groups(self, groups: list[list[Entry]]) -> list[_Packed]:
        packed = [self._known(group) for group in groups]
        unknown = [at for at, one in enumerate(packed) if one is None]
        total = sum(one.size for at in unknown for one in groups[at])
        with (
            progress.shown("Packing the project", total_bytes=total) as line,
            ThreadPoolExecutor(min(PACKING_THREADS_MAX, os.cpu_count() or 1)) as threads,
        ):
            made = threads.map(self._pack_group, [groups[at] for at in unknown])
            for at, one in zip(unknown, made, strict=True):
                packed[at] = one
                line.advance(sum(entry.size for entry in groups[at]))
        done = [one for one in packed if one is not None]
        self.sizes.update(piece for one in done for piece in one.pieces)
        return done

    def _known(self, group: list[Entry]) -> _Packed | None:
        key = _key(group, self._compressor)
        pieces = self._index.find(key) if key and self._index is not None else None
        if pieces is None:
            return None
        self._unread.update((digest, group) for digest, _ in pieces)
        return _packed(group, pieces)

    def _pack_group(self, group: list[Entry]) -> _Packed:
        if self._index is not None:
            self._index.wait_for_tick()
        as_read, pieces = self._read_group(group)
        if self._index is not None and as_read == group and (key := _key(group, self._compressor)):
            self._index.record(key, pieces, files=[one.status for one in group if one.status])
        return _packed(as_read, pieces)

    def _read_group(self, group: list[Entry]) -> tuple[list[Entry], Pieces]:
        as_read: list[Entry] = []
        pieces: Pieces = []
        for piece in _cut(chunk for entry in group for chunk in _read(entry, as_read)):
            data = _compress(piece, self._compressor)
            pieces.append((self._spooled(data), len(data)))
        return as_read, pieces

    def _add_index(self, parts: list[Digest], *, is_nested: bool = False) -> BlobIndex:
        index = BlobIndex.of(parts, is_nested=is_nested)
        self._add(index.content)
        return index

    def _add(self, data: bytes) -> Digest:
        digest = self._spooled(data)
        self.sizes[digest] = len(data)
        return digest

    def _spooled(self, data: bytes) -> Digest:
        digest = Digest(hashlib.sha256(data).hexdigest())
        with self._lock:
            if digest not in self._offsets:
                offset = self._spool.seek(0, os.SEEK_END)
                self._spool.write(data)
                self._offsets[digest] = offset
        return digest


def _hash(name: bytes) -> int:
    # Not a CRC: numbered names would get related values.
    return int.from_bytes(hashlib.blake2s(name, digest_size=4).digest())


def _groups(entries: list[Entry]) -> Iterator[list[Entry]]:
    group: list[Entry] = []
    total = 0
    for entry in entries:
        weight = entry.size + _ENTRY_BYTES
        if group and (weight >= _GROUP_BYTES or total + weight > _GROUP_BYTES_MAX):
            yield group
            group, total = [], 0
        group.append(entry)
        total += weight
        if _hash(entry.name.encode(*NAME_CODEC)) % _GROUP_BYTES < weight:
            yield group
            group, total = [], 0
    if group:
        yield group


def _sections(groups: list[_Packed]) -> Iterator[list[_Packed]]:
    section: list[_Packed] = []
    for group in groups:
        section.append(group)
        is_last = _hash(b"section" + group.row.members[-1].name) % _SECTION_GROUPS == 0
        if is_last or len(section) == _SECTION_GROUPS_MAX:
            yield section
            section = []
    if section:
        yield section


def _key(group: list[Entry], compressor: _Compressor) -> bytes:
    """Its key in the stat index; empty if the status of its files does not determine its content."""
    if any(one.source is not None and one.status is None for one in group):
        return b""
    return key_of([(one.name.encode(*NAME_CODEC), one.status) for one in group]) + compressor.name


def _packed(group: list[Entry], pieces: Pieces) -> _Packed:
    return _Packed(ListedGroup(list(map(_member, group)), [size for _, size in pieces]), pieces)


def _member(entry: Entry) -> Member:
    name = entry.name.encode(*NAME_CODEC)
    if entry.target:
        return Member(name, Kind.LINK, target=os.fsencode(entry.target))
    if entry.source is None:
        return Member(name, Kind.FOLDER)
    return Member(name, Kind.EXECUTABLE if entry.is_executable else Kind.FILE, entry.size)


def _read(entry: Entry, as_read: list[Entry]) -> Iterator[bytes]:
    """A file as it is when it is opened. Then appends its entry, with the size and status that it had."""
    if entry.source is None or isinstance(entry.source, bytes):
        yield entry.source or b""
        as_read.append(entry)
        return
    try:
        with open(entry.source, "rb", buffering=0) as file:
            left = size = os.fstat(file.fileno()).st_size
            while left and (chunk := file.read(min(left, PIECE_BYTES))):
                left -= len(chunk)
                yield chunk
            status = entry.status and Status.of(os.fstat(file.fileno()))
    except PermissionError as error:
        raise unreadable(error) from None
    except FileNotFoundError:
        raise changed(entry.source) from None
    if left or size < entry.size:
        raise changed(entry.source)
    as_read.append(entry._replace(size=size, status=status))


def _cut(chunks: Iterable[bytes]) -> Iterator[bytearray]:
    waiting = bytearray()
    for chunk in chunks:
        waiting += chunk
        while len(waiting) >= PIECE_BYTES:
            yield waiting[:PIECE_BYTES]
            del waiting[:PIECE_BYTES]
    if waiting:
        yield waiting


def _compress(piece: bytearray, compressor: _Compressor) -> bytes:
    """Large pieces whose samples do not shrink, such as images and archives, are only stored."""
    if len(piece) > _GROUP_BYTES_MAX:
        step = len(piece) // 16
        sample = b"".join(piece[at : at + _SAMPLE_BYTES // 16] for at in range(0, len(piece), step))
        if len(zlib.compress(sample, 1)) > _PAYS_BELOW * len(sample):
            return zlib.compress(piece, 0)
    return compressor.compress(piece, compressor.level)
