"""Sets of files in a folder: found, hashed, stored, and listed in a manifest.

Regular files and folders inside the folder count. A symbolic link stands for the file or folder inside that
it leads to; one that leads out, or nowhere, is left out. Names are text from here on (`file_names.py`).
Everything blocks and is for a thread, but for `store`.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import shutil
import stat
from collections.abc import Awaitable, Callable, Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from titan.errors import TitanError
from titan.ids import Digest
from titan.limits import ARTIFACT_FILES_MAX, CHECKPOINT_FILES_MAX
from titan.spec import data_folders
from titan.spec.file_names import to_name, to_text
from titan.spec.globs import first_match, fixed_folder, matches
from titan.spec.manifest import FileEntry, Manifest, encode_listing, is_listable, manifest_of
from titan.spec.problems import did_you_mean

_NAMES_MAX: Final = 1000  # looked at for the one that was meant
_READ_BYTES: Final = 64 * 1024
Store = Callable[[Digest, Path], Awaitable[None]]


class Incomplete(TitanError):
    """The job has not left what it has declared, or something that cannot be taken."""

    code = "artifact_missing"


class Found(NamedTuple):
    """A file or folder that is left: where it is, and how it is called in the manifest."""

    path: str
    source: Path
    mode: int
    size: int
    is_folder: bool


def find(
    folder: Path, patterns: Sequence[str], *, left_out: Callable[[str], None] = lambda _: None
) -> list[Found]:
    """Everything that the patterns mean, with the folders on the way. Raises `Incomplete`.

    `left_out` is told the links in folders that mean nothing elsewhere.
    """
    root = folder.resolve()
    found: dict[str, Found] = {}
    unused = dict.fromkeys(patterns)
    astray: list[str] = []
    for path, source, seen in _walk_all(root, patterns, astray=astray):
        if first_match(patterns, path) is None:
            continue
        for each in [pattern for pattern in unused if matches(pattern, path)]:
            del unused[each]
        found[path] = _found(path, source, seen)
        if len(found) > ARTIFACT_FILES_MAX:
            raise Incomplete(f"more than {ARTIFACT_FILES_MAX} files; put them into an archive")
    for path in astray:
        if any(matches(pattern, path) for pattern in unused):
            raise Incomplete(f"{path!r} is a link that does not lead to anything inside the folder")
        if first_match(patterns, path) is not None:
            left_out(path)
    if unused:
        missing = ", ".join(repr(pattern) for pattern in unused)
        names = (met.path for met in islice(_below(root, root, "", astray=[]), _NAMES_MAX))
        raise Incomplete(f"no file matches {missing}{did_you_mean(next(iter(unused)), names)}")
    for path in list(found):
        _add_folders(found, root, path)
    return [found[path] for path in sorted(found)]


def _add_folders(found: dict[str, Found], root: Path, path: str) -> None:
    """The folders above a file keep their modes too."""
    parts = path.split("/")[:-1]
    for end in range(len(parts), 0, -1):
        above = "/".join(parts[:end])
        if above in found:
            return  # and so are those above it
        source = root / to_name(above)
        found[above] = _found(above, source, source.stat())


def _found(path: str, source: Path, seen: os.stat_result) -> Found:
    is_folder = stat.S_ISDIR(seen.st_mode)
    size = 0 if is_folder else seen.st_size
    return Found(path, source, stat.S_IMODE(seen.st_mode) & 0o777, size, is_folder)


class _Met(NamedTuple):
    """A file or folder on the way."""

    path: str
    source: Path  # no link, and reached through none
    seen: os.stat_result


def _walk_all(root: Path, patterns: Sequence[str], *, astray: list[str]) -> Iterator[_Met]:
    """What may match: each folder that a pattern begins with is walked once."""
    walked: list[str] = []
    for top in sorted({fixed_folder(pattern) for pattern in patterns}):
        if any(not above or top == above or top.startswith(f"{above}/") for above in walked):
            continue
        walked.append(top)
        place = root / to_name(top)
        if not top:
            yield from _below(root, root, "", astray=astray)
        elif not place.parent.resolve().is_relative_to(root):
            raise Incomplete(f"{top!r} leads out of the job's folder")
        elif any(data_folders.is_data(above) for above in _between(root, place)):
            continue  # a pattern that leads into Titan's data finds nothing
        elif os.path.lexists(place):
            source = place.parent.resolve() / place.name
            yield from _below(root, source, top, astray=astray)


def _between(root: Path, place: Path) -> Iterator[Path]:
    """The folders that a place lies in, and itself, without the root."""
    while place != root:
        yield place
        place = place.parent


class _Place(NamedTuple):
    """What is to be looked at: its real place, its path, and the real places of the links passed so far."""

    source: Path
    path: str
    way: tuple[Path, ...] = ()


def _below(
    root: Path, top: Path, name: str, *, astray: list[str], hidden: bool = True
) -> Iterator[_Met]:
    """A file, or a folder with everything below it, `hidden`: names that begin with a dot too.

    Iterative, so no depth of folders is too deep. `astray` gets the links that are left out.
    """
    waiting = [_Place(top, name)]
    while waiting:
        source, path, way = waiting.pop()
        try:
            seen = source.lstat()
            if stat.S_ISLNK(seen.st_mode):
                way = (*way, source.parent)
                source = _followed(root, source, way=way)
                seen = source.lstat()
        except FileNotFoundError:  # it has vanished, or leads nowhere
            astray.append(path)
            continue
        if path and (stat.S_ISREG(seen.st_mode) or stat.S_ISDIR(seen.st_mode)):
            yield _Met(path, source, seen)
        if stat.S_ISDIR(seen.st_mode):
            inside = f"{path}/" if path else ""
            waiting += (
                _Place(source / entry.name, f"{inside}{to_text(entry.name)}", way)
                for entry in reversed(data_folders.entries(source, is_top=not path))
                if hidden or not entry.name.startswith(".")
            )


def _followed(root: Path, link: Path, *, way: tuple[Path, ...]) -> Path:
    """Where a link leads; `FileNotFoundError` when that is outside, nowhere, or round in a circle."""
    try:
        real = link.resolve(strict=True)
    except (OSError, RuntimeError):
        raise FileNotFoundError(link) from None
    if not real.is_relative_to(root) or any(place.is_relative_to(real) for place in way):
        raise FileNotFoundError(link)
    return real


def hashed(found: Sequence[Found]) -> list[FileEntry]:
    """The entries of a manifest, every file read once."""
    return [
        FileEntry(
            one.path,
            Digest("") if one.is_folder else Digest(sha256_of(one.source)),
            one.size,
            one.mode,
        )
        for one in found
    ]


async def store(
    found: Sequence[Found], entries: list[FileEntry], *, put: Store, scratch: Path
) -> Manifest:
    """Upload the files with `put` and answer their manifest. `scratch`: a folder for large sets."""
    if not is_listable(entries):
        return await _store_packed(found, entries, put=put, scratch=scratch)
    sent: dict[Digest, None] = {}
    for one, entry in zip(found, entries, strict=True):
        if entry.digest and entry.digest not in sent:
            sent[entry.digest] = None
            await put(entry.digest, one.source)
    return manifest_of(entries)


async def _store_packed(
    found: Sequence[Found], entries: list[FileEntry], *, put: Store, scratch: Path
) -> Manifest:
    """Many files: their bytes one after the other in one blob, their entries in another."""
    pack, listing = scratch / "pack", scratch / "listing"
    await asyncio.to_thread(_write_pack, found, entries, pack=pack, listing=listing)
    digests = []
    for path in (listing, pack):
        digest = Digest(await asyncio.to_thread(sha256_of, path))
        digests.append(digest)
        await put(digest, path)
        await asyncio.to_thread(path.unlink, missing_ok=True)
    return Manifest(
        listing=digests[0],
        pack=digests[1],
        count=sum(not entry.is_folder for entry in entries),
        size=sum(entry.size for entry in entries),
    )


def _write_pack(
    found: Sequence[Found], entries: list[FileEntry], *, pack: Path, listing: Path
) -> None:
    placed: list[FileEntry] = []
    offsets: dict[Digest, int] = {}  # what is there twice, as by a link, is sent once
    with pack.open("wb") as out:
        for one, entry in zip(found, entries, strict=True):
            if entry.digest not in offsets:
                offsets[entry.digest] = out.tell()
                if not entry.is_folder:
                    with one.source.open("rb", buffering=0) as source:
                        shutil.copyfileobj(source, out)
            offset = offsets[entry.digest]
            placed.append(FileEntry(entry.path, entry.digest, entry.size, entry.mode, offset))
    listing.write_bytes(encode_listing(placed))


# --- a folder as it is ----------------------------------------------------------------------------


class Seen(NamedTuple):
    """What shows that a file has not changed. A folder has `size` -1.

    `changed_ns` is the time that nobody can set: programs give files the times of others.
    """

    inode: int
    size: int
    changed_ns: int
    mode: int


class Looked(NamedTuple):
    """A file or folder as it was, and where it really is."""

    seen: Seen
    source: Path


Look = dict[str, Looked]


def look_at(folder: Path) -> Look:
    """Every file and folder inside, without those whose names begin with a dot. Raises `OSError`."""
    found: Look = {}
    root = folder.resolve(strict=True)
    for path, source, about in _below(root, root, "", astray=[], hidden=False):
        mode = stat.S_IMODE(about.st_mode) & 0o777
        if stat.S_ISDIR(about.st_mode):
            seen = Seen(0, -1, 0, mode)
        else:
            seen = Seen(about.st_ino, about.st_size, about.st_ctime_ns, mode)
        found[path] = Looked(seen, source)
        if len(found) > CHECKPOINT_FILES_MAX:
            raise OSError(f"more than {CHECKPOINT_FILES_MAX} files in the checkpoint folder")
    return found


def all_found(look: Look) -> list[Found]:
    """What was looked at, by path, as a set of files."""
    return [
        Found(path, source, seen.mode, max(0, seen.size), seen.size < 0)
        for path, (seen, source) in sorted(look.items())
    ]


def sha256_of(path: Path) -> str:
    """The SHA-256 of a file."""
    sha = (
        hashlib.sha256()
    )  # `file_digest` clears a buffer first, in which time a small file is read
    with path.open("rb", buffering=0) as file:
        while piece := file.read(_READ_BYTES):
            sha.update(piece)
    return sha.hexdigest()
