"""Converts a finished run to archive records, and builds a state that shows it again.

The readers of `titan/fsm/queries/views.py` then answer for an archived run as they did while it was in
memory.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from titan.api.states import JobState
from titan.fsm.archive.segments import files_of, logs_of
from titan.fsm.files import checkpoints
from titan.fsm.state import lookups
from titan.fsm.state.model import TABLES, Job, Run, State
from titan.fsm.state.records import (
    Checkpoint,
    JobSteps,
    LogPack,
    Mailboxes,
    RevisionHistory,
    TailLog,
)
from titan.fsm.state.tables import BY_RUN, DERIVED
from titan.ids import AttemptId, Digest, JobId, RunId
from titan.spec.manifest import Manifest

_ROWS_PER_RECORD: Final = 256
_ARCHIVED: Final = ("runs", "artifacts", "steps", "histories", "checkpoints", "mail")
_DROPPED: Final = ("unsettled", "over", "kin", "held_results")
assert {*_ARCHIVED, *_DROPPED} == {
    name for name, one in TABLES.items() if one.visibility == BY_RUN and one.section != DERIVED
}, "a table by run is archived here, or means nothing once its run has finished"

_DECODERS: Final[dict[str, msgspec.msgpack.Decoder[Any]]] = {
    "run": msgspec.msgpack.Decoder(Run),
    "jobs": msgspec.msgpack.Decoder(list[Job]),
    "artifacts": msgspec.msgpack.Decoder(dict[JobId, Manifest]),
    "steps": msgspec.msgpack.Decoder(dict[JobId, JobSteps]),
    "checkpoints": msgspec.msgpack.Decoder(dict[JobId, Checkpoint]),
    "mail": msgspec.msgpack.Decoder(Mailboxes),
    "revisions": msgspec.msgpack.Decoder(RevisionHistory),
    "logs": msgspec.msgpack.Decoder(dict[AttemptId, TailLog]),
    "packs": msgspec.msgpack.Decoder(list[LogPack]),
}


class Record(msgspec.Struct, frozen=True, array_like=True):
    """A part of a run. `section` says what `data` is."""

    run: RunId
    section: str
    data: msgspec.Raw


class Rows(msgspec.Struct):
    """One archived run, decoded."""

    run: Run
    artifacts: dict[JobId, Manifest] = {}
    steps: dict[JobId, JobSteps] = {}
    checkpoints: dict[JobId, Checkpoint] = {}
    mail: Mailboxes = {}
    revisions: RevisionHistory | None = None
    logs: dict[AttemptId, TailLog] = {}
    packs: list[LogPack] = []


def records_of(state: State, run: Run, *, logs: Mapping[AttemptId, TailLog]) -> Iterator[Record]:
    """Yield a run's records; the state may change in between. `logs` is its part of `State.log_tail`."""

    def record(section: str, data: object) -> Record:
        return Record(run.id, section, msgspec.Raw(msgspec.msgpack.encode(data)))

    yield record("run", replace(run, jobs={}))
    jobs = list(run.jobs.values())
    for start in range(0, len(jobs), _ROWS_PER_RECORD):
        yield record("jobs", jobs[start : start + _ROWS_PER_RECORD])
    tables: dict[str, Mapping[Any, Any]] = {
        "artifacts": state.artifacts.get(run.id, {}),
        "steps": state.steps.get(run.id, {}),
        "checkpoints": checkpoints.lasting(state, run.id),
        "mail": state.mail.get(run.id, {}),
        "logs": logs,
    }
    for section, table in tables.items():
        rows = iter(list(table.items()))
        while part := dict(islice(rows, _ROWS_PER_RECORD)):
            yield record(section, part)
    if (revisions := state.histories.get(run.id)) is not None:
        yield record("revisions", revisions)
    if packs := [state.log_packs[number] for number in state.packs_of.get(run.id, ())]:
        yield record("packs", [replace(pack, runs=(run.id,)) for pack in packs])
    if files := list(dict.fromkeys((*files_of(state, run), *logs_of(state, run)))):
        yield record("files", files)


def files_in(records: Iterable[Record]) -> Iterator[Digest]:
    """Return the blobs that these records name."""
    for record in records:
        if record.section == "files":
            yield from msgspec.msgpack.decode(record.data, type=list[Digest])


def rows_of(records: Iterable[Record]) -> Rows:
    """Decodes the records of one run, and passes over unknown sections. Raises `ValueError`."""
    rows = None
    for record in records:
        if (decoder := _DECODERS.get(record.section)) is None:
            continue
        try:
            data = decoder.decode(record.data)
        except msgspec.MsgspecError as error:
            raise ValueError(f"run {record.run} is damaged: {error}") from None
        if rows is None:
            rows = Rows(data)
        elif record.section == "jobs":
            rows.run.jobs.update((job.id, job) for job in data)
        elif record.section in ("revisions", "packs"):
            setattr(rows, record.section, data)
        else:
            getattr(rows, record.section).update(data)
    if rows is None:
        raise ValueError("a run has no records")
    return rows


def outline_of(run: Run) -> Run:
    """Return the run without its jobs, and without the large tables that only they give a meaning to."""
    return replace(
        run, jobs={}, gates={}, foreach={}, submitted_specs=None, inputs=None, spells=None
    )


def bare(job: Job) -> Job:
    """Return the job without its definition, its edges and its result."""
    return replace(job, spec=b"", parents=(), children=(), output=b"", output_notes=b"", call=None)


def is_outline(run: Run) -> bool:
    """Return whether the run is only an outline. Every full run has a job."""
    return not run.jobs


def state_with(state: State, archived: Sequence[Rows]) -> State:
    """Return a read-only state that also has the archived runs, as its oldest."""
    tables: dict[str, dict[Any, Any]] = {
        name: {} for name in (*_ARCHIVED, "log_tail", "log_packs", "packs_of", "dead")
    }
    for rows in archived:
        run, first = rows.run, state.next_log_pack + len(tables["log_packs"])
        own = (run, rows.artifacts, rows.steps, rows.revisions, rows.checkpoints, rows.mail)
        for name, row in zip(_ARCHIVED, own, strict=True):
            if row:
                tables[name][run.id] = row
        tables["log_tail"].update(rows.logs)
        tables["log_packs"].update(enumerate(rows.packs, start=first))
        tables["packs_of"][run.id] = tuple(range(first, first + len(rows.packs)))
        tables["dead"].update(((run.id, job.id), None) for job in dead_jobs(run))
    runs = tables.pop("runs")
    # These have a row for most runs in memory, so a read must not copy them.
    long = {"runs": runs, "histories": tables.pop("histories"), "packs_of": tables.pop("packs_of")}
    merged = {name: getattr(state, name) | rows for name, rows in tables.items() if rows}
    merged |= {name: lookups.joined(rows, getattr(state, name)) for name, rows in long.items()}
    merged["named_runs"] = lookups.with_older_runs(state.named_runs, runs.values())
    return replace(state, **merged)


def dead_jobs(run: Run) -> list[Job]:
    """Return the run's dead jobs in the order in which they died."""
    jobs = run.jobs.values() if JobState.DEAD in run.counts else ()
    dead = (job for job in jobs if job.state is JobState.DEAD)
    return sorted(dead, key=lambda job: (job.ended_ms, job.seq))
