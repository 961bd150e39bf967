"""Updates the instances of a foreach job after a rerun has changed its list.

Instances never leave a run. Each gets the new item at its index; instances beyond a shorter
list are skipped; a longer list adds instances in the usual way (`titan/fsm/jobs/foreach.py`).
"""

from __future__ import annotations

import msgspec

from titan.api.states import JobState
from titan.fsm.graph import marks
from titan.fsm.jobs import attempts, foreach, lifecycle
from titan.fsm.kernel import allowances
from titan.fsm.kernel.handlers import Turn
from titan.fsm.mutations.followup import run_again
from titan.fsm.rules.retry_policy import decode_spec, encode_spec
from titan.fsm.state.model import Job, Run, inputs_of
from titan.fsm.state.records import Expansion, instance_id
from titan.spec.conditions import ITEM
from titan.spec.operations import ExpressionError


def refuse_moving_kept(run: Run, job: Job, elements: tuple[bytes, ...]) -> None:
    """Raise `ExpressionError` if the list would rerun an item that a repair was asked to keep. Its result
    cannot move along: the job may have used its index."""
    listed = set(elements) if run.kept else ()
    moved = [
        one
        for place, one in enumerate(foreach.elements_of(run, job.id) if listed else ())
        if instance_id(job.id, place) in run.kept
        and one in listed
        and elements[place : place + 1] != (one,)
    ]
    if moved:
        raise ExpressionError(
            f"the list of '{job.id}' has changed, so {len(moved)} of its completed items cannot be"
            f" kept, such as {moved[0].decode()[:200]}; to run them again: titan repair {run.id} --latest"
        )


def replace(turn: Turn, run: Run, job: Job, elements: tuple[bytes, ...]) -> None:
    """Give a pending foreach job another list, which has been checked. The run is settled."""
    known, before = run.foreach[job.id], foreach.elements_of(run, job.id)
    allowances.expand(turn.state, run.namespace, size=foreach.growth_bytes(run, job, elements))
    changed = []
    for place in range(known.made):
        if before[place : place + 1] != elements[place : place + 1]:
            instance = run.jobs[instance_id(job.id, place)]
            if place < len(elements):
                _set_item(instance, elements[place])
                marks.forget_skip(run, instance.id)
            if place < len(elements) or instance.state is not JobState.SKIPPED:
                changed.append(instance)
    ended = [one.id for one in changed if one.state.is_over]
    for instance in changed:
        _restart(turn, run, instance)
    if len(elements) > known.made:
        foreach.untie(turn, run, job)
    count = max(known.made, len(elements))
    run.foreach[job.id] = Expansion(count, elements[known.made :], surplus=count - len(elements))
    inputs_of(run).checked_lists.clear()  # of the jobs that follow this list
    if ended:
        run_again(turn, run, ended)


def _set_item(instance: Job, element: bytes) -> None:
    spec = decode_spec(instance)
    env = {**spec.env, ITEM: element.decode()}
    instance.spec = encode_spec(msgspec.structs.replace(spec, env=env))


def _restart(turn: Turn, run: Run, instance: Job) -> None:
    """Stop an instance that has started or is about to, and evaluate it again."""
    if instance.live:
        attempts.revoke(turn, turn.state.attempts[instance.live], cause="superseded")
        lifecycle.take_back(turn, run, instance)
    elif instance.state is JobState.PENDING:
        lifecycle.withdraw(turn, run, instance)
    else:
        return
    lifecycle.place(turn, run, [instance])
