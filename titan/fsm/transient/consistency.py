"""A recomputed result may differ from the lost one. A run must never mix the two.

Consumers that run are restarted, and transient results that were made from the old value are dropped. What
is stored cannot be taken back, since clients may have read it: then the producer fails, and a rerun of it
repeats its descendants.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from titan.api.states import JobState
from titan.fsm.files import artifacts
from titan.fsm.inputs import progress
from titan.fsm.kernel.handlers import Turn
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State
from titan.fsm.transient import consumers
from titan.fsm.transient.held import is_transient
from titan.ids import AttemptId, JobId
from titan.spec.conditions import asked_by
from titan.spec.manifest import Manifest

RESULT_CHANGED: Final = "result_changed"  # the cause of such a failure


@dataclass(slots=True)
class Difference:
    """What follows from a result that differs. With `conflict`, the result must be refused."""

    conflict: str = ""
    running: list[AttemptId] = field(default_factory=list)  # attempts that have the old value
    stale: list[JobId] = field(default_factory=list)  # transient results made from it


def compare(
    state: State, run: Run, job: Job, *, output: bytes, manifest: Manifest | None
) -> Difference | None:
    """Compare a recomputed result with the lost one. Returns None if they are equal."""
    old = state.artifacts[run.id][job.id]
    has_other_files = (manifest or Manifest()).fingerprint != old.fingerprint
    has_other_output = output != job.output and (
        _has_inline_output(state, run, job) or output != artifacts.output_of(manifest)
    )
    if not has_other_files and not has_other_output:
        return None
    found = Difference()
    changed = dict.fromkeys(consumers.names_of(run, job.id))
    below = list(consumers.descendants(run, job.id))
    users = _output_users(run, job, below) if has_other_output else {}
    for one in _data_users(state, run, below, changed=changed, users=users):
        if one.live and not users.get(one.id):
            found.running.append(one.live)
        elif _is_replaceable(state, run, one) and not users.get(one.id):
            found.stale.append(one.id)
        else:
            found.conflict = (
                f"its transient result was lost, and the recomputed one differs from the one that "
                f"'{one.id}' used; rerun '{job.id}', and make it deterministic or turn off `transient`"
            )
            break
    return found


def accept(turn: Turn, run: Run, job: Job, difference: Difference) -> None:
    """Invalidate what was made from the old value. The caller restarts `difference.running`."""
    progress.note_rerun(turn, run, job)
    for name in difference.stale:
        artifacts.drop_holder(turn.state, run.id, name)


def _has_inline_output(state: State, run: Run, job: Job) -> bool:
    return bool(job.output) and artifacts.large_output(state, run, job) is None


def _is_replaceable(state: State, run: Run, job: Job) -> bool:
    """Whether nobody but its consumers can have seen the job's result."""
    return is_transient(state, run, job.id) and not _has_inline_output(state, run, job)


def _output_users(run: Run, job: Job, below: list[Job]) -> dict[JobId, bool]:
    """Children can fetch a small output at any time. True for jobs whose expressions have read it."""
    users = dict.fromkeys(job.children, False)
    names = consumers.names_of(run, job.id)
    for one in below:
        is_asked = one.state is not JobState.PENDING or not one.waiting_for or one.id in run.foreach
        named = (
            asked_by(decode_spec(one)) if is_asked and one.features & Feature.READS_OTHERS else ()
        )
        if any(name in names for name in named):
            users[one.id] = True
    return users


def _data_users(
    state: State,
    run: Run,
    below: list[Job],
    *,
    changed: dict[JobId, None],
    users: dict[JobId, bool],
) -> list[Job]:
    """The jobs that have used a changed result, directly or through other transient results."""
    consumed: dict[JobId, list[Job]] = {}
    for one in below:
        for name in () if one.id in run.foreach else consumers.consumed_by(run, one):
            consumed.setdefault(name, []).append(one)
    queue = [one for one in below if one.id in users or (one.id in run.gates and one.ended_ms)]
    queue += [one for name in changed for one in consumed.get(name, ())]
    found: dict[JobId, Job] = {}
    seen: dict[JobId, None] = {}
    for one in queue:
        if one.id in seen:
            continue
        seen[one.id] = None
        if one.state in (JobState.RUNNING, JobState.COMPLETED) or users.get(one.id):
            found[one.id] = one
        if is_transient(state, run, one.id):  # also one that is being recomputed
            names = consumers.names_of(run, one.id)
            queue += [user for name in names for user in consumed.get(name, ())]
    return list(found.values())
