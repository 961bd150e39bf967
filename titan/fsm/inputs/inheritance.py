"""Decides what an attempt inherits from the earlier ones: steps, history, calls and checkpoint.

`inheritance` implements the table "What an attempt inherits" of `docs/reference/agents.md`, and changes
nothing. `progress.py` carries its decision out when an attempt is assigned, and `repairs/repeated_steps.py`
asks it beforehand what a command will discard.
"""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

from titan.api.steps import CLEANUP_ALONE
from titan.fsm.results.callers import has_steps, starts_over, steps_of
from titan.fsm.state.inputs import Progress
from titan.fsm.state.model import Job, Run, State

ANY_CODE: Final = b""  # `--keep-completed` puts it in place of `Identity.declared`


class Changes(NamedTuple):
    """How an attempt differs from the one before it."""

    is_rerun: bool  # somebody has reopened the job
    declared: bool  # as in `Identity`
    context: bool
    upstream: bool  # an ancestor has run again, or the task that added it has lost its progress


class Inheritance(NamedTuple):
    """What an attempt gets. By default, that is nothing."""

    steps: bool = False  # with its recorded waits
    checkpoint: bool = False
    # "independent": only those with `after=[]`, and those of a program without futures.
    calls: Literal["all", "independent", "none"] = "none"
    # "observations": it need not reach the recorded effects. "signals": it starts over.
    history: Literal["all", "observations", "signals", "none"] = "none"


def inheritance(
    state: State, run: Run, job: Job, before: Progress, changes: Changes
) -> Inheritance:
    """Return what the job's next attempt inherits of the progress `before`."""
    other_code = changes.declared and not before.keeps_steps
    other_context = changes.is_rerun and changes.context
    other_context &= not (before.keeps_steps or before.ignores_context)
    if (
        changes.upstream
        or (other_code and before.identity.declared != ANY_CODE)
        or (other_context and not before.keeps_calls)
    ):
        return Inheritance()
    checkpoint = not (other_code or other_context)
    if any(not (last.cause or last.exit_code) for last in job.history[-1:]):
        return Inheritance(checkpoint=checkpoint, calls="independent")
    is_anew = starts_over(
        state, run, job, is_rerun=changes.is_rerun, keeps_calls=before.keeps_calls
    )
    if is_anew and (before.has_futures or not has_steps(state, run, job)):
        is_undone = CLEANUP_ALONE in steps_of(state, run, job)
        return Inheritance(not is_undone, checkpoint, calls="independent", history="signals")
    may_skip = not checkpoint or job.id in state.checkpoints.get(run.id, ())
    return Inheritance(
        steps=True,
        checkpoint=checkpoint,
        calls="independent" if is_anew else "all",
        history="observations" if may_skip else "all",
    )
