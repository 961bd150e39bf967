"""Summarizes and compares the stored state of masters, offline: `titan cluster inspect`.

Blocks and entries are streamed without a schema, so files of other releases can be summarized too.
Reports name tables and keys but never values, which may be confidential.
"""

from __future__ import annotations

import hashlib
import io
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import msgpack
import msgspec

from titan.consensus import offline
from titan.consensus.library import REGULAR
from titan.errors import UserError
from titan.fsm.machine import Machine
from titan.limits import INSPECT_KEYS_SHOWN_MAX
from titan.master.state.snapshot_stream import unframed
from titan.spec.namespaces import MARK

_ONE_ROW: Final = ("jobs", "staged", "stage", "pipelines")  # sections with one record per block


class TableSummary(msgspec.Struct):
    """The size of a snapshot section."""

    rows: int = 0
    size_bytes: int = 0


class Summary(msgspec.Struct, kw_only=True):
    """The files at `path`, and the state at entry `index`, replayed from `replayed_from`."""

    path: str
    index: int
    replayed_from: str = ""  # a snapshot file; "" for the start of the journal
    cluster_id: str = ""
    version: int = 1
    digest: str = ""
    snapshots: list[int]
    journal: tuple[int, int] | None  # first and last entry
    commands: dict[str, int]  # in the journal, by tag
    tables: dict[str, TableSummary] = {}
    problems: list[str]

    @property
    def is_clean(self) -> bool:
        """Whether everything could be read."""
        return not self.problems


class TableDifference(msgspec.Struct):
    """How many keys of a table differ, and the first of them."""

    count: int
    keys: list[str]


class Comparison(msgspec.Struct, kw_only=True):
    """Two states, at the same index if both sets of files can reach one."""

    left: Summary
    right: Summary
    first_different_entry: int | None
    different_tables: dict[str, TableDifference]
    changed_later: list[str]  # by the entries that only one side has

    @property
    def is_clean(self) -> bool:
        """Whether everything could be read and is equal."""
        return self.left.is_clean and self.right.is_clean and not self.different_tables


_Hashes = defaultdict[str, dict[str, bytes]]  # table → key → hash of its rows


def summarize(path: Path) -> Summary:
    """Summarize a data directory or snapshot file at its last entry. Raises `UserError`."""
    stored = _read(path)
    return _summary(path, stored, index=stored.last_index, hashes=None)


def compare(left: Path, right: Path) -> Comparison:
    """Compare two of them at the last entry that both have. Raises `UserError`."""
    stored = _read(left), _read(right)
    common = min(one.last_index for one in stored)
    hashes: tuple[_Hashes, _Hashes] = defaultdict(dict), defaultdict(dict)
    summaries, later = [], []
    for path, one, found in zip((left, right), stored, hashes, strict=True):
        index = one.last_index if one.start_for(common) is None else common
        summaries.append(_summary(path, one, index=index, hashes=found))
        if index < one.last_index:
            at_end: _Hashes = defaultdict(dict)
            _summary(path, one, index=one.last_index, hashes=at_end)
            later = list(_differences(found, at_end))
    theirs = {entry[1]: entry for entry in stored[1].entries}
    different = (entry[1] for entry in stored[0].entries if theirs.get(entry[1], entry) != entry)
    return Comparison(
        left=summaries[0],
        right=summaries[1],
        first_different_entry=next(different, None),
        different_tables=_differences(*hashes),
        changed_later=later,
    )


def _read(path: Path) -> offline.Stored:
    try:
        source = path.parent if path.match("log-*.titan") else path
        stored = offline.read(source / "raft" if (source / "raft").is_dir() else source)
    except OSError as error:
        raise UserError(f"cannot read {error.filename or path}: {error.strerror}") from None
    if not stored.last_index:
        raise UserError(
            "; ".join(stored.problems) or f"{path} contains no journal or snapshot",
            hint="pass a master's --data directory, or a file from `titan cluster snapshot --output`",
        )
    return stored


def _summary(path: Path, stored: offline.Stored, *, index: int, hashes: _Hashes | None) -> Summary:
    entries = stored.entries
    tags = Counter(tag for entry in entries if entry[0][:1] == REGULAR for tag in _tags(entry[0]))
    summary = Summary(
        path=str(path),
        index=index,
        snapshots=sorted(stored.snapshots),
        journal=(entries[0][1], entries[-1][1]) if entries else None,
        commands=dict(tags.most_common()),
        problems=list(stored.problems),
    )
    for block in _blocks(stored, summary, normalize=hashes is not None):
        for section, key, row in _rows(block):
            table = summary.tables.setdefault(section, TableSummary())
            table.rows += 1
            table.size_bytes += len(row)
            if section == "header" and key in ("cluster_id", "version", "digest"):
                value = msgpack.unpackb(row)
                setattr(summary, key, value.hex() if key == "digest" else value)
            if hashes is not None:
                before = hashes[section].get(key, b"")
                hashes[section][key] = hashlib.blake2b(before + row, digest_size=12).digest()
    return summary


def _blocks(stored: offline.Stored, summary: Summary, *, normalize: bool) -> Iterable[bytes]:
    """The state at `summary.index`, or else the snapshot before it, which `summary` then says.

    `normalize` encodes even a snapshot again, because releases encode the same record differently.
    """
    start = stored.start_for(summary.index)
    if start is None:
        summary.problems.append(
            f"entries before {stored.entries[0][1]} are in no readable snapshot"
        )
        start = summary.index = max(stored.snapshots, default=0)
    snapshot = stored.snapshots.get(start)
    summary.replayed_from = snapshot.name if snapshot else ""
    if normalize or start < summary.index:
        machine, step = Machine(), "load the snapshot"
        try:
            if snapshot:
                machine.restore(unframed(offline.state_in(snapshot)))
            for command, index, _term in stored.entries:
                if start < index <= summary.index and command[:1] == REGULAR:
                    step = f"apply entry {index}"
                    machine.apply(index, command[1:])
            return machine.freeze()
        except Exception as error:  # whatever stops a master is a finding here
            summary.problems.append(f"cannot {step}: {type(error).__name__}: {error}")
            summary.index = start
    return unframed(offline.state_in(snapshot)) if snapshot else ()


def _unpacker(data: bytes) -> Any:
    return msgpack.Unpacker(
        io.BytesIO(data), max_buffer_size=len(data), strict_map_key=False, use_list=False
    )


def _tags(entry: bytes) -> list[str]:
    """The tag of each command in an entry of the journal."""
    try:
        return [proposal[0]["!"] for proposal in _unpacker(entry[1:]).unpack()[3]]
    except (ValueError, TypeError, LookupError, msgpack.UnpackException):
        return ["(unreadable)"]


def _rows(block: bytes) -> Iterator[tuple[str, str, bytes]]:
    """Yield the section, key and encoded value of each row in a snapshot block."""
    stream = _unpacker(block)
    stream.read_array_header()
    section = stream.unpack()
    if section in ("needs", "end"):
        return
    marker = 0 if section in _ONE_ROW else block[stream.tell()]
    is_map = marker >> 4 == 0x8 or marker in (0xDE, 0xDF)
    is_array = marker >> 4 == 0x9 or marker in (0xDC, 0xDD)
    count = stream.read_map_header() if is_map else stream.read_array_header() if is_array else 1
    for _ in range(count):
        key = stream.unpack() if is_map else None
        start = stream.tell()
        if is_map:
            stream.skip()
        else:
            key = _first_field(stream.unpack())
        yield section, str(key).replace(MARK, ""), block[start : stream.tell()]


def _first_field(record: Any) -> object:
    """Records start with their id."""
    while isinstance(record, tuple | dict) and record:
        record = next(iter(record.values() if isinstance(record, dict) else record))
    return record


def _differences(left: _Hashes, right: _Hashes) -> dict[str, TableDifference]:
    found = {}
    for table in sorted(left.keys() | right.keys()):
        ours, theirs = left[table], right[table]
        if keys := [key for key in ours | theirs if ours.get(key) != theirs.get(key)]:
            found[table] = TableDifference(len(keys), keys[:INSPECT_KEYS_SHOWN_MAX])
    return found
