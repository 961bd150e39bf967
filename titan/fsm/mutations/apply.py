"""Mutations of a live run: what a checked draft asks for happens in one piece, and the revision is noted.

The graph changes within the entry. What follows along its edges may take several (`graph/propagation.py`):
then it is an operation of the run, carried out in the order of `Mutating`. Adding jobs alone is
`runs.add_jobs`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from titan import limits
from titan.api.mutations import MutateRun
from titan.api.states import JobState, Mark
from titan.fsm.graph import marks, propagation, revisions, submitted
from titan.fsm.inputs import progress
from titan.fsm.jobs import attempts, edges, lifecycle
from titan.fsm.jobs.attach import grow, make_way
from titan.fsm.jobs.bulk import BulkEnd
from titan.fsm.kernel.events import JobChanged, JobReady
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Applied, Outcome, Rejected
from titan.fsm.mutations import edits, gate_bypasses, new_code
from titan.fsm.mutations.edits import Draft
from titan.fsm.mutations.followup import go_on
from titan.fsm.rules import authors
from titan.fsm.rules.retry_policy import has_expressions, policy_of
from titan.fsm.rules.trigger_rules import TriggerVerdict, assess, has_settled
from titan.fsm.state.model import Job, Run, State, inputs_of, is_ready
from titan.fsm.state.propagation import Mutating, PendingNotice
from titan.fsm.state.records import Authors, Revision
from titan.ids import JobId
from titan.spec.messages import msg
from titan.spec.version_gates import Since

_CONTENT: Final = ("args", "env", "depends_on")  # parents supply files and outputs
_FOLLOWING: Final = ("cancel", *marks.ACTION_OF, "rerun")  # in this order


@handles(MutateRun)
def mutate_run(state: State, cmd: MutateRun, at: Stamp) -> Outcome:
    """Change a run: all edits or none. Answers its revision, the same when it was as asked already."""
    run = state.runs.get(cmd.run)
    if run is None:
        return Rejected("unknown_run", msg("run {} not found", cmd.run))
    refusal = _why_not(state, cmd, at) or propagation.why_not_now(state, run)
    if refusal := refusal or why_changed(run, cmd.if_revision):
        return refusal
    draft = edits.draft(state, run, cmd.edits, budget=at.budget, is_by_task=bool(at.attempt))
    if isinstance(draft, Rejected):
        return draft
    if draft.is_empty:
        return Applied(run.revision)
    refusal = gate_bypasses.why_not_around(state, draft, at, by=cmd.by)
    if refusal := refusal or draft.why_repeats_steps(asking=at.attempt):
        return refusal
    turn = Turn(state, at)
    commit(turn, draft, by=cmd.by, note=cmd.note)
    return turn.done(run.revision)


def commit(turn: Turn, draft: Draft, *, by: str, note: str) -> None:
    """Carry out a checked draft as the run's next revision."""
    revision = _revision(turn, draft, by=by, note=note)
    editors = authors.of_command(turn.state, turn.at, by=by)
    _sign(draft, (*(one for one in draft.savers if one not in editors), *editors))
    _carry_out(turn, draft, revision)
    revisions.note(turn.state, draft.run, revision)
    lifecycle.refresh_run(turn, draft.run)


def why_changed(run: Run, revision: int) -> Rejected | None:
    """Refuses a change that was meant for another revision; 0 is any."""
    if revision in (0, run.revision):
        return None
    return Rejected(
        "revision_changed", f"run {run.id} is at revision {run.revision}, not {revision}"
    )


def _why_not(state: State, cmd: MutateRun, at: Stamp) -> Rejected | None:
    attempt = state.attempts.get(at.attempt)
    if attempt is not None and attempt.run != cmd.run:
        return Rejected(
            "not_own_run", msg("a task of run {} can only change that run", attempt.run)
        )
    if not 0 < len(cmd.edits) <= limits.EDITS_PER_MUTATION_MAX:
        most = limits.EDITS_PER_MUTATION_MAX
        return Rejected(
            "invalid", msg("{} edits; one change must have 1 to {}", len(cmd.edits), most)
        )
    return why_not_signed(by=cmd.by, note=cmd.note)


def why_not_signed(*, by: str, note: str) -> Rejected | None:
    """Why a change cannot record this author and reason."""
    if len(by) > limits.NAME_CHARS_MAX or len(note) > limits.ERROR_TEXT_BYTES_MAX // 4:
        return Rejected("too_large", msg("the author or the reason is too long"))
    return None


def _revision(turn: Turn, draft: Draft, *, by: str, note: str) -> Revision:
    reruns = draft.having("rerun") or draft.failed
    if draft.outdated:
        reruns = list(dict.fromkeys((*draft.outdated, *reruns)))
    return Revision(
        number=revisions.next_number(turn.state, draft.run, turn.at),
        before=draft.run.revision,
        at_ms=turn.at.now_ms,
        by=revisions.who(turn.state, turn.at, by),
        note=note,
        first_added=turn.state.next_job_seq if draft.new else 0,
        added=len(draft.new),
        changed=tuple(draft.changed),
        skipped=(*draft.having("skip"), *draft.having(marks.FATES[marks.SKIP])),
        succeeded=tuple(draft.having(marks.FATES[marks.SUCCEED])),
        versions=draft.versions,
        cancelled=tuple(draft.having("cancel")),
        rerun=tuple(reruns[: limits.REVISION_NAMES_MAX]),
        reruns=len(reruns),
        restarted=tuple(draft.having("restart")),
        undone=draft.undone,
        removed=len(draft.having("remove")),
    )


def _sign(draft: Draft, editors: Authors) -> None:
    """Where and when a job runs does not change what it does, and makes nobody its author."""
    run = draft.run
    authors.sign(run, draft.new, editors)
    if draft.code is not None:
        authors.note_edit(run, new_code.reached(run, draft.code, made=draft.made), editors)
    edited = [one.job for one in draft.changed if one.after.given().keys() & _CONTENT]
    authors.note_edit(run, edited, editors)


def _note_skips(turn: Turn, draft: Draft, mark: Mark) -> None:
    """A task that skips a job only chooses a branch, and may choose another when it runs again."""
    run, skips = draft.run, () if turn.at.attempt else ("skip", marks.FATES[marks.SKIP])
    for name, fate in draft.fates.items() if turn.state.version >= Since.LASTING_SKIPS else ():
        job = run.jobs[name]
        if fate == "remove":
            inputs_of(run).skipped[name] = replace(mark, action=marks.REMOVE)
        elif fate in skips:
            inputs_of(run).skipped[name] = replace(
                mark, was=job.state.value if job.state.is_over else ""
            )
        elif fate in ("rerun", marks.FATES[marks.SUCCEED]):
            marks.forget_skip(run, name)


# --- the graph ------------------------------------------------------------------------------------


def _carry_out(turn: Turn, draft: Draft, revision: Revision) -> None:
    run = draft.run
    mark = Mark(action=marks.SKIP, by=revision.by, at_ms=revision.at_ms, reason=revision.note)
    _note_skips(turn, draft, mark)
    had_ended = {name for name in draft.having("remove") if run.jobs[name].state.is_over}
    for name in draft.having("restart"):
        job = run.jobs[name]
        attempts.revoke(turn, turn.state.attempts[job.live], cause="rerouted")
        lifecycle.take_back(turn, run, job)
    was_free = [
        run.jobs[name]
        for name in draft.parents
        if run.jobs[name].state is JobState.PENDING and not run.jobs[name].waiting_for
    ]
    for name, made in draft.made.items():
        is_back = draft.fates.get(name) in ("restart", "rerun")
        _redeclare(turn, run, run.jobs[name], made, is_back=is_back)
    if draft.code is not None:
        new_code.replace_code(turn, run, draft.code, revision=revision.number)
    for name in draft.left_to_tasks:
        progress.outdate(run, run.jobs[name], rerun=draft.fates)
    make_way(turn, run, draft.new)
    grow(turn.state, run, draft.new)
    turn.events.extend(JobChanged(run.id, job.id, job.state) for job in draft.new)
    edges.relink(run, draft.parents)
    ended = _replace(turn, draft, was_free=was_free)
    ended += _end(turn, run, draft.having("skip"), reason=marks.reason_of(mark))
    removed = [name for name in draft.having("remove") if name not in had_ended]
    ended += _end(turn, run, removed, reason=marks.reason_of(replace(mark, action=marks.REMOVE)))
    turn.at.budget.left -= len(ended) + len(draft.new) + len(draft.made)
    work = Mutating(
        turn.at.now_ms,
        told=[job.id for job in ended if job.children and not has_settled(run, job)],
        todo=[("outdated", name) for name in draft.outdated]
        # Before the marks, or their foreach job would end as cancelled in between.
        + [("rerun", name) for name in draft.resumed]
        + [(fate, name) for fate in _FOLLOWING for name in draft.having(fate)],
        failed=draft.failed,
    )
    if any(map(draft.having, marks.ACTION_OF)):
        work.mark = replace(mark, action="")
    if draft.having("rerun") or draft.failed or draft.outdated or work.mark is not None:
        run.cancelled = False
    if go_on(turn, run, work, steps=turn.at.budget.allowance):
        return
    if work.todo or work.failed:
        propagation.keep_operation(turn, run, work)
    else:
        propagation.keep_notice(turn, run, PendingNotice(work.now_ms, work.told, work.child))


def _redeclare(turn: Turn, run: Run, job: Job, made: Job, *, is_back: bool) -> None:
    submitted.preserve(run, job)
    if turn.state.version >= Since.INPUT_IDENTITY:
        progress.progress_of(turn, run, job)  # older progress belongs to the old declaration
    job.spec = made.spec
    job.features = made.features
    job.demand, job.nodes = made.demand, made.nodes
    job.priority = made.priority
    job.affinity = made.affinity
    turn.events.append(JobChanged(run.id, job.id, job.state))
    if has_expressions(made) and (is_ready(job) or job.not_before_ms) and not is_back:
        lifecycle.withdraw(turn, run, job)
        lifecycle.ask_soon(turn, run, job)
        return
    if is_ready(job) and not is_back:
        turn.events.append(JobReady(run.id, job.id))  # the planner has to look at it again


def _replace(turn: Turn, draft: Draft, *, was_free: Sequence[Job]) -> list[Job]:
    """Let jobs whose place in the graph is new start, wait or be skipped, as their parents say. All are
    assessed before any ends; answers those that did."""
    run = draft.run
    restarted = dict.fromkeys(draft.having("restart"))
    free: list[Job] = []
    never: list[tuple[Job, Job]] = []
    known = {job.id: None for job in was_free}
    for job in (*(run.jobs[name] for name in (*draft.parents, *restarted)), *draft.new):
        found = assess(run, job)
        if found.verdict is not TriggerVerdict.HOLDS and job.id in known:
            lifecycle.withdraw(turn, run, job)
        job.waiting_for = lifecycle.waiting_for(run, job)
        if found.culprit is not None:
            never.append((job, found.culprit))
        elif found.verdict is TriggerVerdict.HOLDS and job.id not in known:
            free.append(job)
    lifecycle.unblock_all(turn, run, [job for job in free if job.id not in restarted])
    for job in free:
        if job.id in restarted:  # its delay is behind it
            lifecycle.make_ready(turn, run, job, policy=policy_of(job))
    for job, culprit in never:
        lifecycle.skip(turn, run, job, culprit=culprit)
    return [job for job, _ in never]


def _end(turn: Turn, run: Run, names: Sequence[JobId], *, reason: str) -> list[Job]:
    """PENDING → SKIPPED for jobs that will not run. The caller tells their children."""
    endings = BulkEnd(turn, run, to=JobState.SKIPPED, reason=reason)
    cancelled = [run.jobs[name] for name in names]
    for job in cancelled:
        endings.add(job)
    endings.done()
    return cancelled
