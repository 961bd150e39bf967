"""Revisions, the history of a run's graph: what changed, newest last, within bounds.
Runs that never change have none.

Owns `State.histories`. What a revision did is told by `mutations/views.py`, and undone by
`mutations/edits.py`.
"""

from __future__ import annotations

import msgspec

from titan import limits
from titan.fsm.kernel.handlers import Stamp
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.state.model import Run, State
from titan.fsm.state.records import Revision, RevisionHistory
from titan.ids import RunId
from titan.spec.messages import msg
from titan.spec.version_gates import Since

_encoder = msgspec.msgpack.Encoder()
_FIELDS_OF_7 = Revision.__struct_fields__.index("size") + 1


def next_number(state: State, run: Run, at: Stamp) -> int:
    """Return the number of the run's next revision: the log's index, or more when two share an entry."""
    return max(at.index, run.revision + 1) if state.version >= Since.REVISIONS else at.index


def who(state: State, at: Stamp, by: str) -> str:
    """Name the author of a change: the task if a task made it, or else the self-reported `by`."""
    attempt = state.attempts.get(at.attempt)
    return by if attempt is None else f"job '{attempt.job}', attempt {attempt.number}"


def note(state: State, run: Run, revision: Revision) -> None:
    """Record a change to the run's graph, and make it the run's current revision."""
    run.revision = revision.number
    if state.version < Since.REVISIONS:
        return
    revision = msgspec.structs.replace(revision, size=_size(revision))
    history = state.histories.pop(run.id, None) or RevisionHistory(revisions=[])
    state.histories[run.id] = history
    history.revisions.append(revision)
    history.size += revision.size
    state.history_bytes += revision.size
    while history.revisions and (
        len(history.revisions) > limits.REVISIONS_PER_RUN_MAX
        or history.size > limits.REVISION_BYTES_PER_RUN_MAX
    ):
        _drop_oldest(state, run.id)
    while state.history_bytes > limits.REVISION_BYTES_MAX:
        _drop_oldest(state, next(iter(state.histories)))


def _size(revision: Revision) -> int:
    """Return the encoded size, without newer fields while they are empty, so that older masters agree."""
    fields = msgspec.structs.astuple(revision)
    return len(_encoder.encode(fields if any(fields[_FIELDS_OF_7:]) else fields[:_FIELDS_OF_7]))


def _drop_oldest(state: State, run: RunId) -> None:
    history = state.histories[run]
    size = history.revisions.pop(0).size
    history.size -= size
    state.history_bytes -= size
    if not history.revisions:
        del state.histories[run]


def forget(state: State, run: RunId) -> None:
    history = state.histories.pop(run, None)
    if history is not None:
        state.history_bytes -= history.size


def of(state: State, run: RunId) -> list[Revision]:
    """Return the run's retained revisions, oldest first."""
    history = state.histories.get(run)
    return [] if history is None else history.revisions


def find(state: State, run: Run, number: int) -> Revision | Rejected:
    """Find a revision by number; 0 means the newest."""
    known = of(state, run.id)
    for revision in reversed(known):
        if number in (0, revision.number):
            return revision
    which = f"no change of revision {number}" if number else "no change"
    return Rejected(
        "unknown_revision", msg("run {}: {} found in the retained history", run.id, which)
    )
