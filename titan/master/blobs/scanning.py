"""Reading a bundle for cache keys and globs, without unpacking it. Blocks: run it in a thread."""

from __future__ import annotations

import gzip
import hashlib
import posixpath
import re
import stat
import tarfile
import zipfile
import zlib
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator
from typing import IO, Final, NamedTuple, cast

from titan.api.cache import BundleScan, ScanRequest
from titan.common.tar_headers import BoundedHeader
from titan.errors import LimitExceeded
from titan.files.file_metadata import Listing
from titan.files.fileset import GIT_MARKER
from titan.limits import (
    BUNDLE_FILES_MAX,
    BUNDLE_UNPACKED_BYTES_MAX,
    FOREACH_INSTANCES_MAX,
    GLOB_BYTES_MAX,
    KIB,
    MIB,
)
from titan.project.git_versions import FROM_GIT, METADATA_FILES
from titan.spec import environment_files
from titan.spec.code_paths import READ_BY_TOOL
from titan.spec.file_names import readable, to_name, to_text
from titan.spec.globs import first_match, fixed_folder, leads_into, listed, matches
from titan.spec.manifest import FileEntry, is_inside

_CHUNK_BYTES: Final = 256 * KIB
_NAMES_BYTES_MAX: Final = 32 * MIB
_UNKNOWN_FOLDER: Final = re.compile(r"^(?:\.\./|\$[^/]*/|/)+")  # ../a, $PWD/a, "$PWD"/a
_UNKNOWN_TARGET: Final = "/"  # of a link in a zip archive
_GIT_REFS: Final = re.compile(r"(?:^|/)\.git/(?:HEAD$|packed-refs$|refs/)")
_PACKAGES: Final = (".whl", ".tar.gz")


class _Member(NamedTuple):
    name: str
    mode: int
    size: int
    link: str
    content: IO[bytes] | None


class BundleIndex:
    """What scans need to know of a bundle. Each item of a fan-out may ask about other files, so an answer
    looks only at the names that can match."""

    def __init__(self, archive: IO[bytes]) -> None:
        """Read a tar, gzipped tar or zip archive. Raises `LimitExceeded` or its decoder's error."""
        self._digests: dict[str, bytes] = {}
        self._links: list[_Member] = []
        self._includes: dict[str, list[str]] = {}
        self._files: dict[str, tuple[str, bool]] = {}  # digest, and whether it is executable
        self._versioned: set[str] = set()  # the metadata of packages whose version comes from Git
        self._of_tools: dict[str, list[str]] = {}
        size_bytes = names_bytes = 0
        for count, member in enumerate(_members(archive), start=1):
            size_bytes += member.size
            names_bytes += len(member.name) + len(member.link)
            is_large = size_bytes > BUNDLE_UNPACKED_BYTES_MAX or names_bytes > _NAMES_BYTES_MAX
            if is_large or count > BUNDLE_FILES_MAX:
                raise LimitExceeded("the bundle is too large")
            read = _read(member)
            self._digests[member.name] = read.digest
            if environment_files.MAY_INCLUDE.search(member.name):
                self._includes[member.name] = environment_files.included(member.name, read.start)
                names_bytes += sum(map(len, self._includes[member.name]))
            if member.name.endswith(METADATA_FILES) and FROM_GIT.search(read.start):
                self._versioned.add(member.name)
            if member.link:
                self._links.append(member._replace(content=None))
            elif member.content is not None and not stat.S_ISDIR(member.mode):
                self._files[member.name] = read.content, bool(member.mode & stat.S_IXUSR)
        self._sorted = sorted(self._digests)
        if not self._versioned and f".git/{GIT_MARKER}" in self._digests:  # its own code asks Git
            self._versioned.update(one for one in self._sorted if one.endswith(METADATA_FILES))
        self._git_refs = [*filter(_GIT_REFS.search, self._sorted if self._versioned else ())]
        self._unlinked = self._digests.keys() - {one.name for one in self._links}
        self._declaring = environment_files.declaring(self._digests, self._includes, ())
        self._by_name: dict[str, list[str]] = defaultdict(list)
        for name in self._sorted:
            self._by_name[posixpath.basename(name)].append(name)

    def scan(self, request: ScanRequest) -> BundleScan:
        """Answer a request."""
        if request.glob:
            return self._glob(request.glob)
        patterns, endings = request.patterns, _endings(request.code)
        alike = (name for one in endings for name in self._by_name.get(posixpath.basename(one), ()))
        named = {name for name in alike if f"/{name}".endswith(endings)}
        declaring: set[str] = set()
        if request.has_environment:
            declaring = self._declaring | environment_files.declaring(
                named, self._includes, endings
            )
        if patterns is None or any(
            _is_reached(one, (*patterns, *request.code, *declaring), self._unlinked)
            for one in self._links
        ):
            return BundleScan()
        matched = {one: self._matching(one) for one in patterns}
        named = named.union(*matched.values())
        if not self._versioned.isdisjoint(named):
            named.update(self._git_refs)
        tools = () if request.ignores_tools else request.code
        read = (self._read_by(posixpath.basename(word)) for word in tools)
        chosen = sorted(named.union(declaring & self._digests.keys(), *read))
        return BundleScan(
            files=hashlib.sha256(b"".join(self._digests[name] for name in chosen)).digest(),
            unmatched=next((one for one, names in matched.items() if not names), ""),
        )

    def _read_by(self, tool: str) -> list[str]:
        if tool in READ_BY_TOOL and tool not in self._of_tools:
            names = (one for one in self._by_name if first_match(READ_BY_TOOL[tool], one))
            self._of_tools[tool] = [path for one in names for path in self._by_name[one]]
        return self._of_tools.get(tool, [])

    def leads_outside(self, patterns: tuple[str, ...]) -> bool:
        """Whether one of them names a link out of the project, or files behind such a link."""
        return any(
            matches(pattern, link.name) or pattern.startswith(f"{link.name}/")
            for link in self._links
            if link.link != _UNKNOWN_TARGET
            and not is_inside(_target(link))
            and _target(link) != "."
            for pattern in patterns
        )

    def fits(self, result: Listing, *, patterns: tuple[str, ...]) -> bool:
        """Whether the job that left these artifacts would leave the same in this project: the patterns
        select only what it has created or removed, and the files that it was given, as it left them."""
        given, entries = result.given, {one.path: one for one in result.entries}
        if self._git_refs and any(
            one.endswith(_PACKAGES) for one in entries.keys() - given.of_project
        ):
            return False  # a change of any file can change the version
        kept = given.of_project | given.changed
        # Without a start time, nothing says which files are the job's own.
        replaced = {
            *result.removed,
            *(entries.keys() - kept if given.started_ns else ()),
        }
        links = {one.name: _target(one) for one in self._links}
        selected = (name for one in patterns for name in self._matching(to_name(one)))
        for name in {*selected, *map(to_name, kept)}:
            entry = entries.get(path := to_text(name))
            if name in links:
                link = result.links.get(path)
                if link is None or (entry and to_name(link.target) != links[name]):
                    return False
            elif path not in replaced and self._files.get(name) != _as_in_bundle(entry):
                return False
        return True

    def _matching(self, pattern: str) -> list[str]:
        start = fixed_folder(pattern)
        first = bisect_left(self._sorted, start)
        last = bisect_left(self._sorted, True, first, key=lambda name: not name.startswith(start))
        return [name for name in self._sorted[first:last] if matches(pattern, name)]

    def _glob(self, pattern: str) -> BundleScan:
        links = {one.name: _target(one) for one in self._links}
        try:
            paths = listed(pattern, self._files.keys() | links)
        except ValueError:
            return BundleScan(problem="is not a path inside the project")
        # Links are not followed, so the files behind one would be missing without a word.
        folders = (name for name, target in links.items() if target not in self._files)
        if link := next((name for name in folders if leads_into(pattern, name)), ""):
            return BundleScan(problem=f"leads through the link {readable(link)!r}; name its target")
        if not paths:
            return BundleScan(problem="matches no uploaded project file")
        if odd := next((path for path in paths if readable(path) != path), ""):
            return BundleScan(problem=f"matches {readable(odd)}, whose name is not UTF-8")
        packed = zlib.compress("\0".join(paths).encode())
        if len(paths) > FOREACH_INSTANCES_MAX or len(packed) > GLOB_BYTES_MAX:
            return BundleScan(problem=f"matches {len(paths)} paths, which is too many")
        return BundleScan(paths=packed)


def _as_in_bundle(entry: FileEntry | None) -> tuple[str, bool] | None:
    return (entry.digest, bool(entry.mode & stat.S_IXUSR)) if entry and entry.digest else None


def _target(link: _Member) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(link.name), link.link))


def _endings(code: tuple[str, ...]) -> tuple[str, ...]:
    """How the paths that a command names may end: it can change directory, or use `python -m`."""
    paths = [_UNKNOWN_FOLDER.sub("", posixpath.normpath(word)) for word in code]
    if "-m" in code:
        modules = [word.replace(".", "/") for word in code[code.index("-m") + 1 :]]
        paths += [f"{one}{end}" for one in modules for end in (".py", "/__main__.py")]
    return tuple(f"/{one}" for one in (*code, *paths))


def _is_reached(link: _Member, patterns: tuple[str, ...], files: set[str]) -> bool:
    """Whether a pattern may select a symbolic link or a path behind it. Then the whole bundle counts."""
    if _target(link) not in files:  # it may be a folder
        depth = link.name.count("/") + 1
        shallow = (re.sub(r"\*\*.*", "*", one) for one in patterns)
        patterns = tuple("/".join(one.split("/")[:depth]) for one in shallow)
    return first_match(patterns, link.name) is not None


class _Read(NamedTuple):
    digest: bytes  # of name, mode and content
    content: str  # its digest as an artifact
    start: bytes


def _read(member: _Member) -> _Read:
    head = f"{member.name}\0{member.mode & 0o111}\0{member.content is None}\0"
    sha = hashlib.sha256(head.encode(errors="surrogateescape"))
    start, content = b"", hashlib.sha256()
    while member.content is not None and (chunk := member.content.read(_CHUNK_BYTES)):
        start = start or chunk
        sha.update(chunk)
        content.update(chunk)
    return _Read(sha.digest(), content.hexdigest(), start)


def _members(archive: IO[bytes]) -> Iterator[_Member]:
    archive.seek(0)
    magic = archive.read(4)
    archive.seek(0)
    if magic == b"PK\x03\x04":
        return _zip_members(archive)
    return _tar_members(
        gzip.GzipFile(fileobj=archive, mode="rb") if magic[:2] == b"\x1f\x8b" else archive
    )


def _zip_members(archive: IO[bytes]) -> Iterator[_Member]:
    with zipfile.ZipFile(archive) as packed:
        for info in packed.infolist():
            mode = info.external_attr >> 16 | (stat.S_IFDIR if info.is_dir() else 0)
            link = _UNKNOWN_TARGET if stat.S_ISLNK(mode) else ""
            with packed.open(info) as content:
                yield _Member(
                    posixpath.normpath(info.filename), mode, info.file_size, link, content
                )


def _tar_members(archive: IO[bytes] | gzip.GzipFile) -> Iterator[_Member]:
    with tarfile.open(
        fileobj=cast("IO[bytes]", archive), mode="r:", tarinfo=BoundedHeader
    ) as packed:
        for info in packed:
            content = packed.extractfile(info) if info.isreg() else None
            yield _Member(
                posixpath.normpath(info.name), info.mode, info.size, info.linkname, content
            )
