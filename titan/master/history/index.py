"""The SQLite index of the segments on one master. It is derived: deleting its folder loses nothing.

Every method blocks, and is for one thread at a time. A query names the segments that it may see, so its
answer agrees with one replicated state however far the index is ahead of that.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import math
import shutil
import sqlite3
import zlib
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from titan import limits
from titan.api.activity import SearchRuns
from titan.api.history import Segment
from titan.api.names import SHORT_ID_CHARS
from titan.api.runs import NOT_DETACHED
from titan.api.states import JobState
from titan.fsm.activity.calls import Ending
from titan.fsm.activity.search import wanted_labels
from titan.fsm.dates.superseded import span_of
from titan.fsm.rules.origin import origin_of, wanted_parameters
from titan.fsm.state.model import Run
from titan.ids import Digest, RunId
from titan.master.history import call_sums, summaries
from titan.master.history.checked_file import CheckedFile
from titan.master.history.segments import Entry, Head, read_head
from titan.master.history.summaries import ANY, COLUMN, LABEL, MARK, OTHER, TEXT, Part, Term
from titan.spec.dates import ranges_of
from titan.spec.shown_values import as_text, masked, shortened

_VERSION: Final = 7  # an index of another version is rebuilt
_SCHEMA: Final = f"""
CREATE TABLE segments (segment INTEGER PRIMARY KEY, digest TEXT UNIQUE, sample BLOB);
CREATE TABLE runs (
    n INTEGER PRIMARY KEY, segment INT, namespace TEXT, id TEXT, created_ms INT, seq INT, name TEXT,
    state TEXT, owner TEXT, version INT, date TEXT, origin TEXT, origin_name TEXT, agent TEXT,
    words TEXT, root TEXT, pipeline TEXT, ended_ms INT, jobs INT, from_ms INT, to_ms INT,
    user TEXT, cpu_ms INT, used_ms INT, gpu_ms INT, first_ms INT, last_ms INT, start INT, end INT
);
CREATE TABLE heads (n INTEGER PRIMARY KEY, head BLOB);
CREATE TABLE tags (n INT, key TEXT, kind INT, value TEXT, PRIMARY KEY (n, key, kind, value))
    WITHOUT ROWID;
CREATE INDEX by_segment ON runs (segment);
CREATE INDEX by_id ON runs (id);
CREATE INDEX by_short_id ON runs (substr(id, -{SHORT_ID_CHARS}));
CREATE INDEX by_time ON runs (namespace, created_ms, seq, state, segment, date);
CREATE INDEX by_name ON runs (namespace, name, created_ms, seq, state, segment, date);
CREATE INDEX by_agent ON runs (agent, namespace, created_ms, segment) WHERE agent != '';
CREATE INDEX by_date ON runs (namespace, name, date, from_ms, to_ms) WHERE date != '';
CREATE INDEX by_root ON runs (root) WHERE root != id;
CREATE INDEX by_success ON runs (namespace, name, ended_ms) WHERE state = 'COMPLETED' AND root = id;
CREATE INDEX by_value ON tags (value);
CREATE INDEX by_label ON tags (key) WHERE kind = 0;
{summaries.SCHEMA}
{call_sums.SCHEMA}
PRAGMA user_version = {_VERSION};
"""
DEAD, TOLERANT, SERVICE = "has dead jobs", "has tolerated failures", "revision of "
FAILURE: Final = "failure "
_DIGEST: Final = "SELECT digest FROM segments WHERE segments.segment = runs.segment"
_INT_MAX: Final = 2**63 - 1
_ALL_DAY: Final = (-_INT_MAX, _INT_MAX)

Key = tuple[int, int]  # `created_ms` and `Head.seq`: lists are in this order
DAMAGED: Final = (sqlite3.DatabaseError, zlib.error, ValueError)
_OF_THE_MACHINE: Final = ("SQLITE_FULL", "SQLITE_IOERR", "SQLITE_CANTOPEN", "SQLITE_BUSY")


class Where(NamedTuple):
    """A condition on the table `runs`. `sieve` is a faster form of it, which `&` drops."""

    sql: str
    values: tuple[Any, ...] = ()
    sieve: Sieve | None = None

    def __and__(self, other: Where) -> Where:
        return Where(f"{self.sql} AND ({other.sql})", (*self.values, *other.values))


class Sieve(NamedTuple):
    """The runs of a namespace that meet all terms and `rest`, and were submitted in a period."""

    namespace: str
    terms: Sequence[Term]
    period: range
    rest: Where | None = None


_UNIQUE: Final = Where(  # an id can be used again once its run is archived
    "NOT EXISTS (SELECT 1 FROM runs AS later INDEXED BY by_id WHERE later.id = runs.id "
    "AND later.namespace = runs.namespace AND later.created_ms > runs.created_ms)"
)


class Found(NamedTuple):
    """An archived run, and where its records are."""

    head: Head
    segment: Digest
    start: int
    end: int


class Family(NamedTuple):
    """A top-level run in a segment; `runs` counts its sub-runs too."""

    segment: Digest
    root: RunId
    runs: int
    namespace: str
    group: str
    ended_ms: int
    jobs: int
    others: str | None  # JSON of those of `members` that are not the plain case

    def members(self) -> list[tuple[str, int]]:
        """The name of each of its runs, and the last time at which a query can find it."""
        others = [(name, at_ms) for name, at_ms in json.loads(f"[{self.others or ''}]")]
        return others + [(self.group, self.ended_ms)] * (self.runs - len(others))


class Index:
    """Raises one of `DAMAGED`, or `OSError`. Its answers can be trusted once `verify` says so."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._opened: CheckedFile | None = None
        self._numbers: dict[Digest, int] = {}
        self.hidden = ""  # the numbers of the segments that queries must skip, as SQL
        self._limited: tuple[object, set[Digest]] | None = None  # the last `limit_to`
        self._sifted: tuple[Sieve, list[Part]] | None = None  # a page and its total share it

    @property
    def db(self) -> sqlite3.Connection:
        """Opens it on first use."""
        return self._file.db

    @property
    def _file(self) -> CheckedFile:
        if self._opened is None:
            try:
                return self._open()
            except sqlite3.DatabaseError as error:  # a damaged schema causes errors of any kind
                if getattr(error, "sqlite_errorname", "").startswith(_OF_THE_MACHINE):
                    raise
                raise ValueError(str(error)) from None
        return self._opened

    def _open(self) -> CheckedFile:
        self._folder.mkdir(mode=0o700, exist_ok=True)
        file = self._opened = CheckedFile(self._folder / "index.sqlite")
        if file.is_new:
            with file.writing() as db:
                db.executescript(f"BEGIN; {_SCHEMA} COMMIT;")
        elif (version := file.db.execute("PRAGMA user_version").fetchone()[0]) != _VERSION:
            raise ValueError(f"it has version {version}")
        file.verify(until_s=0)  # all of a small one
        rows = summaries.at_once(file.db, "digest, segment", "segments")
        self._numbers = {Digest(str(digest)): number for digest, number in rows}
        return file

    def close(self) -> None:
        """The next use opens it again."""
        file, self._opened, self._numbers = self._opened, None, {}
        self._limited = None
        if file is not None:
            with contextlib.suppress(sqlite3.Error):
                file.close()

    def discard(self) -> None:
        """Start again from nothing."""
        self.close()
        shutil.rmtree(self._folder, ignore_errors=True)

    def segments(self) -> set[Digest]:
        """Those that it has."""
        return set(self._numbers) if self.db else set()

    def verify(self, *, until_s: float, scrubs: bool = False) -> bool:
        """As `CheckedFile.verify`."""
        return self._file.verify(until_s=until_s, scrubs=scrubs)

    def add(
        self,
        digest: Digest,
        namespace: str,
        entries: Sequence[tuple[Entry, Head]],
        calls: Mapping[RunId, Ending],
    ) -> None:
        """All runs of a segment, in one transaction."""
        self.verify(until_s=math.inf)
        db, sample = self.db, bytes(entries[0][0].head)[-32768:]
        if digest in self._numbers:
            return
        first = db.execute("SELECT coalesce(max(n), 0) + 1 FROM runs").fetchone()[0]
        runs, heads, tags = [], [], []
        for n, (entry, head) in enumerate(entries, start=first):
            runs.append((n, namespace, *_columns(head), entry.start, entry.end))
            packer = zlib.compressobj(zdict=sample)
            heads.append((n, packer.compress(entry.head) + packer.flush()))
            tags += [(n, *tag) for tag in _tags(head.outline)]
            if (call := calls.get(head.outline.id)) and call.failure:
                tags.append((n, "", MARK, FAILURE + call.failure.id))
        with self._file.writing():
            added = db.execute("INSERT INTO segments VALUES (NULL, ?, ?)", (digest, sample))
            number = added.lastrowid or 0
            db.executemany(f"INSERT INTO runs VALUES (?, {number}{', ?' * 27})", runs)
            db.executemany("INSERT INTO heads VALUES (?, ?)", heads)
            db.executemany("INSERT INTO tags VALUES (?, ?, ?, ?)", tags)
            summaries.add(db, number)
            call_sums.add(db, number, calls.values())
        self._numbers[digest], self._limited = number, None

    def remove(self, digest: Digest) -> None:
        """All runs of a segment."""
        with self._file.writing() as db:
            number = (self._numbers.get(digest, 0),)
            summaries.remove(db, *number)
            call_sums.remove(db, *number)
            for table in ("heads", "tags", "runs"):
                own = "SELECT n FROM runs WHERE segment = ?"
                db.execute(f"DELETE FROM {table} WHERE n IN ({own})", number)
            db.execute("DELETE FROM segments WHERE segment = ?", number)
        self._numbers.pop(digest, None)
        self._limited = None

    # --- queries ------------------------------------------------------------------------------

    def limit_to(self, segments: Mapping[Digest, Segment]) -> set[Digest]:
        """The following queries see only these, which must not change. Returns those that it lacks."""
        self._sifted = None
        if self._limited is None or self._limited[0] is not segments:
            known = self.segments()
            self.hidden = ", ".join(str(self._numbers[one]) for one in known.difference(segments))
            self._limited = segments, segments.keys() - known
        return self._limited[1]

    def _select(self, columns: str, where: Where, rest: str = "") -> list[Any]:
        sql = f"SELECT {columns} FROM runs WHERE {where.sql} AND +segment NOT IN ({self.hidden})"
        return self.db.execute(f"{sql} {rest}", _bound(where.values)).fetchall()

    def _parts(self, sieve: Sieve) -> list[Part]:
        if self._sifted is None or self._sifted[0] is not sieve:
            namespace, terms, period, _ = sieve
            found = summaries.parts(self.db, namespace, terms, period=period, hidden=self.hidden)
            self._sifted = sieve, found
        return self._sifted[1]

    def count(self, where: Where) -> int:
        """How many runs match."""
        known, sieve = 0, where.sieve
        if sieve is not None and sieve.rest is None:
            across = []
            for part in self._parts(sieve):
                if part.oldest_ms in sieve.period and part.newest_ms in sieve.period:
                    known += part.bits.bit_count()
                else:
                    across.append(part)
            where = _among(across, sieve)
        return known + int(self._select("count(*)", where)[0][0])

    def keys(self, where: Where, *, limit: int, offset: int = 0) -> list[tuple[int, int, int]]:
        """The key and the row of each run that matches, newest first."""
        order = f"ORDER BY 1 DESC, 2 DESC LIMIT {_bounded(limit)} OFFSET {_bounded(offset)}"
        if where.sieve is None or not where.sieve.terms or not limit:
            return self._select("created_ms, seq, n", where, order)
        parts = self._parts(where.sieve)
        sizes = list(accumulate(part.bits.bit_count() for part in parts))
        taken = len(parts) if limit < 0 else bisect_left(sizes, offset + limit) + 2
        while True:  # until no other segment can have a run that belongs on the page or before it
            page = self._select("created_ms, seq, n", _among(parts[:taken], where.sieve), order)
            if taken >= len(parts) or (len(page) == limit and page[-1][0] > parts[taken].newest_ms):
                return page
            taken *= 2

    def found(self, rows: Iterable[int]) -> list[Found]:
        """The runs in these rows."""
        sql = (
            "SELECT head, sample, digest, start, end FROM runs "
            "JOIN heads USING (n) JOIN segments USING (segment) WHERE n = ?"
        )
        found = []
        for n in rows:
            ((packed, sample, *place),) = self.db.execute(sql, (n,))
            found.append(
                Found(read_head(zlib.decompressobj(zdict=sample).decompress(packed)), *place)
            )
        return found

    def newest(self, where: Where, *, limit: int) -> list[Found]:
        """The runs that match, newest first."""
        return self.found(n for _, _, n in self.keys(where, limit=limit))

    def names(self, namespace: str, *, limit: int) -> list[str]:
        """The names of its runs. Each is one step in an index."""
        sql = "SELECT min(name) FROM runs WHERE namespace = ? AND name {} ?"
        found: list[str] = []
        name = self.db.execute(sql.format(">="), (namespace, "")).fetchone()[0]
        while name is not None and len(found) < limit:
            found.append(name)
            name = self.db.execute(sql.format(">"), (namespace, name)).fetchone()[0]
        return found

    def agents(self, namespace: str) -> dict[str, int]:
        """When the first run of each agent run was submitted."""
        where = Where("agent != '' AND +namespace = ?", (namespace,))
        return dict(self._select("agent, min(created_ms)", where, "GROUP BY 1"))

    def usage(self, namespaces: Iterable[str], period: range) -> tuple[list[Any], list[int]]:
        """The sums by namespace, user and name, and the rows of the runs whose jobs have to be read.

        The sums have the times only of the runs that lie wholly in the period.
        """
        since, until = _bounded(period.start), _bounded(period.stop)
        segments = (
            "SELECT segment FROM spans WHERE namespace IN (SELECT value FROM json_each(?)) "
            "AND begin_ms < ? AND end_ms >= ?"
        )
        where = Where(f"segment IN ({segments})", (json.dumps(sorted(namespaces)), until, since))
        new = f"(created_ms >= {since} AND created_ms < {until})"
        whole = f"(first_ms >= {since} AND last_ms < {until})"
        counts = ("1", "(state = 'FAILED')", "(first_ms > 0)", "max(0, first_ms - created_ms)")
        sums = [f"total({new} * {one})" for one in counts]
        sums += [f"total({whole} * {one})" for one in ("cpu_ms", "used_ms", "gpu_ms")]
        known = where & Where(f"last_ms IS NOT NULL AND ({new} OR {whole} AND last_ms > 0)")
        rows = self._select(f"namespace, user, name, {', '.join(sums)}", known, "GROUP BY 1, 2, 3")
        partly = f"last_ms IS NULL OR first_ms < {until} AND last_ms >= {since} AND NOT {whole}"
        return rows, [n for (n,) in self._select("n", where & Where(partly))]

    def families(self, where: Where) -> list[Family]:
        """Those that match, the last to end first."""
        member = "json_array(name, max(ended_ms, created_ms, coalesce(last_ms, 0)))"
        others = f"group_concat(CASE WHEN id != root OR name != pipeline THEN {member} END)"
        columns = f"({_DIGEST}), root, count(*), namespace, pipeline, ended_ms, sum(jobs), {others}"
        rows = self._select(columns, where, "GROUP BY segment, 2 ORDER BY 6 DESC, 2 DESC")
        return [Family(*row) for row in rows]

    def ids_by_segment(self, where: Where) -> list[list[RunId]]:
        """Return the IDs of the runs that match, oldest first."""
        columns = "json_group_array(json_array(created_ms, seq, id))"
        rows = self._select(columns, where, "GROUP BY +segment ORDER BY min(ended_ms)")
        return [[run for _, _, run in sorted(json.loads(runs))] for (runs,) in rows]

    def oldest_successes(self, namespace: str, name: str, *, until_ms: int) -> list[Digest]:
        """Return the segments with the first top-level runs of a name that had completed by then."""
        rows = (
            "SELECT segment FROM runs INDEXED BY by_success WHERE state = 'COMPLETED' AND root = id "
            "AND namespace = ? AND name = ? AND ended_ms <= ? ORDER BY ended_ms LIMIT ?"
        )
        values = namespace, name, until_ms, limits.HISTORY_EXPIRING_RUNS_MAX
        found = summaries.at_once(self.db, "digest", f"segments WHERE segment IN ({rows})", values)
        return [digest for (digest,) in found]


def _bounded(number: int) -> int:
    return max(-_INT_MAX, min(number, _INT_MAX))


def _bound(values: Iterable[Any]) -> tuple[Any, ...]:
    return tuple(_bounded(one) if isinstance(one, int) else one for one in values)


def _among(parts: Iterable[Part], sieve: Sieve) -> Where:
    """The runs that the sieve selects in these parts of it."""
    rows = json.dumps(list(summaries.rows_of(parts)))
    found = Where("n IN (SELECT value FROM json_each(?))", (rows,)) & _during(sieve.period)
    return found & sieve.rest if sieve.rest else found


def _columns(head: Head) -> tuple[Any, ...]:
    run = head.outline
    return (
        *(run.id, run.created_ms, head.seq, run.name, run.state.value, run.owner.casefold()),
        *(run.pipeline_version, run.date, *origin_of(run)),
        run.agent_run_id or run.id * head.is_agent,
        f"{run.name}\n{run.agent_run_id}".casefold(),
        *(head.root, head.group, head.ended_ms, sum(run.counts.values())),
        *(span_of(run) or _ALL_DAY),
        run.owner,
        *(map(_bounded, msgspec.structs.astuple(head.usage)) if head.usage else [None] * 5),
    )


def _tags(run: Run) -> Iterator[tuple[str, int, str]]:
    """Parameters are compared as they are shown, and a long one also by its digest."""
    marks = [DEAD] * (JobState.DEAD in run.counts) + [TOLERANT] * bool(run.tolerated or run.partial)
    marks += [SERVICE + name for name in (run.rollout.revisions if run.rollout else ())]
    yield from (("", MARK, mark) for mark in marks)
    for key, label in run.labels.items():
        yield key, LABEL, label
    for key, value in run.parameters.items():
        text = as_text(masked(key, value))
        kind = TEXT if text == value else OTHER
        if shortened(text) == text:
            yield key, kind, text
        else:
            yield from ((key, OTHER, shortened(text)), (key, kind, _digest_of(text)))


def _digest_of(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()


def _forms(value: str) -> tuple[str, str]:
    return value, value if shortened(value) == value else _digest_of(value)


def _tagged(kinds: str, key: str | None, value: str | None) -> Where:
    if value is None:
        return Where(
            f"EXISTS (SELECT 1 FROM tags WHERE n = runs.n AND key = ? AND {kinds})", (key,)
        )
    values = _forms(value)
    if key is None:
        return Where(f"+n IN (SELECT n FROM tags WHERE value IN (?, ?) AND {kinds})", values)
    return Where(
        f"+n IN (SELECT n FROM tags WHERE value IN (?, ?) AND key = ? AND {kinds})", (*values, key)
    )


def inside(namespace: str) -> Where:
    """The runs of a namespace."""
    return Where("namespace = ?", (namespace,))


def with_id(namespace: str, run: str) -> Where:
    """One run."""
    return Where("id = ? AND +namespace = ?", (run, namespace))


def marked(namespace: str, mark: str) -> Where:
    """The runs with `DEAD`, `TOLERANT`, `SERVICE` and a name, or `FAILURE` and a group."""
    rows = f"SELECT n FROM tags WHERE value = ? AND kind = {MARK}"
    return Where(f"n IN ({rows}) AND +namespace = ?", (mark, namespace))


def of_agent(namespace: str, agent: str) -> Where:
    """The stages of an agent run."""
    return Where(
        "n IN (SELECT n FROM runs WHERE agent != '' AND agent = ?) AND +namespace = ?",
        (agent, namespace),
    )


def of_families(namespace: str, roots: Iterable[str]) -> Where:
    """Top-level runs and their sub-runs."""
    among, ids = "IN (SELECT value FROM json_each(?))", json.dumps(list(roots))
    rows = f"SELECT n FROM runs WHERE id {among} UNION SELECT n FROM runs WHERE root {among} AND root != id"
    return Where(f"n IN ({rows}) AND +namespace = ?", (ids, ids, namespace))


def rivals_of(run: Run) -> Where:
    """The runs of its name for some of the same time of its date."""
    rows = (
        "SELECT n FROM runs INDEXED BY by_date WHERE namespace = ? AND name = ? AND date != '' "
        "AND date = ? AND to_ms > ? AND from_ms < ?"
    )
    return Where(f"n IN ({rows})", (run.namespace, run.name, run.date, *(span_of(run) or _ALL_DAY)))


def with_files(segments: Iterable[Segment]) -> Where:
    """The runs whose files have not expired."""
    parts = json.dumps([one.digest + name for one in segments for name in one.files])
    return Where(f"({_DIGEST}) || pipeline IN (SELECT value FROM json_each(?))", (parts,))


def of_segment(digest: Digest) -> Where:
    """The runs of a segment."""
    return Where("segment = (SELECT segment FROM segments WHERE digest = ?)", (digest,))


def successes_in(digest: Digest, name: str) -> Where:
    """The completed top-level runs of a name in a segment, with their sub-runs."""
    roots = of_segment(digest) & Where("root = id AND +state = 'COMPLETED' AND +name = ?", (name,))
    return of_segment(digest) & Where(
        f"+root IN (SELECT id FROM runs WHERE {roots.sql})", roots.values
    )


def abbreviated(namespace: str, text: str) -> Where:
    """What `abbreviates` decides."""
    if len(text) < SHORT_ID_CHARS:
        return with_id(namespace, text)
    ends = f"substr(id, -{SHORT_ID_CHARS}) = ? AND substr(id, -?) = ?"
    return Where(
        f"+namespace = ? AND ({ends} OR id BETWEEN ? AND ? OR id BETWEEN ? AND ?)",
        (namespace, text[-SHORT_ID_CHARS:], len(text), text, text, f"{text}~", f"r-{text}", f"r-{text}~"),
    )  # fmt: skip


def matching(namespace: str, query: SearchRuns) -> Where:
    """What `titan/fsm/activity/search.py` decides for runs in memory, which has also checked the query."""
    origin, _, origin_name = query.origin.partition(":")
    plain = {
        "name": query.name,
        "state": query.state,
        "origin": origin.lower(),
        "origin_name": origin_name,
        "version": query.version,
    }
    columns = {name: Where("{} = ?", (value,)) for name, value in plain.items() if value}
    if query.origin == NOT_DETACHED:
        columns["origin"] = Where("{} != ?", ("detached",))
    if query.owner:
        columns["owner"] = Where("instr({}, ?)", (query.owner.casefold(),))
    if query.date:
        columns["date"] = on_dates(ranges_of(query.date), column="{}")
    tags = [
        *((f"kind = {LABEL}", *one) for one in wanted_labels(query.labels)),
        *((f"kind IN ({TEXT}, {OTHER})", *one) for one in wanted_parameters(query.parameters)),
        *((f"kind < {MARK}", *one) for one in wanted_parameters(query.tags)),
    ]
    found, terms = inside(namespace), list[Term]()
    for name, one in columns.items():
        found &= Where(one.sql.replace("{}", name), one.values)
        sql = f"key = '{name}' AND kind = {COLUMN} AND {one.sql.replace('{}', 'value')}"
        terms.append((sql, _bound(one.values)))
    for kinds, key, value in tags:
        found &= _tagged(kinds, key, value)
        values = (ANY, ANY) if value is None else _forms(value)
        terms.append((f"key = ? AND value IN (?, ?) AND +{kinds}", (key, *values)))
    period = range(_bounded(query.since_ms or -_INT_MAX), _bounded(query.until_ms or _INT_MAX))
    if query.since_ms or query.until_ms:
        found &= _during(period)
    for word in query.words:
        found &= _with_word(word)
    return found if query.words else found._replace(sieve=Sieve(namespace, terms, period))


def _during(period: range) -> Where:
    return Where("created_ms >= ? AND created_ms < ?", (period.start, period.stop))


def listed(where: Where, *, before: Key | None) -> Where:
    """Those of these runs that are older than a key, and whose id no later archived run has."""
    rest = _UNIQUE if before is None else _UNIQUE & Where("(created_ms, seq) < (?, ?)", before)
    if (sieve := where.sieve) is None:
        return where & rest
    until_ms = min(sieve.period.stop, _INT_MAX if before is None else before[0] + 1)
    sieve = sieve._replace(period=range(sieve.period.start, until_ms), rest=rest)
    return (where & rest)._replace(sieve=sieve)


def on_dates(ranges: Sequence[tuple[str, str]], *, column: str = "date") -> Where:
    """The runs for a date in one of these ranges."""
    if len(ranges) == 1:
        return Where(f"{column} BETWEEN ? AND ?", ranges[0])
    rows = ", ".join(["(?, ?)"] * len(ranges))
    return Where(
        f"{column} != '' AND EXISTS "
        f"(SELECT 1 FROM (VALUES {rows}) WHERE {column} BETWEEN column1 AND column2)",
        tuple(day for one in ranges for day in one),
    )


def with_values(key: str, values: Sequence[str]) -> Where:
    """The runs that have one of these short values as the parameter `key`, their date, or its end."""
    among, texts = "IN (SELECT value FROM json_each(?))", json.dumps(values)
    rows = f"SELECT n FROM tags WHERE value {among} AND key = ? AND kind IN ({TEXT}, {OTHER})"
    return Where(
        f"date {among} OR CAST(to_ms AS TEXT) {among} OR +n IN ({rows})", (texts, texts, texts, key)
    )


def _with_word(word: str) -> Where:
    part = word.casefold()
    options = [
        Where("instr(words, ?) OR (date != '' AND date = ?)", (part, word)),
        Where("instr(id, ?)", (part,)) if len(part) >= SHORT_ID_CHARS else Where("0"),
        Where(f"+n IN (SELECT n FROM tags WHERE key = ? AND kind = {LABEL})", (word,)),
        _tagged(f"kind = {TEXT}", None, word),
    ]
    values = tuple(value for one in options for value in one.values)
    return Where(" OR ".join(one.sql for one in options), values)
