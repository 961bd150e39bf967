"""Decides the next steps of a rollout, forward or back. Changes nothing; see `steps.py`.

A new replica starts out of rotation. Once it has been healthy for `min_healthy`, it takes the place of an
old one, which is drained and stopped. The old declared job keeps running until every service of the run is
ready, so a rollback of a single instance loses no state. Only a replica whose port or volume the new
version needs is stopped first, and not before all new environments are built. A writer whose
worker is offline keeps serving, because no other worker can run its successor.

From version 8, the file's jobs are part of the rollout (`deploy_jobs.py`): it succeeds when they have
completed and the unchanged services are up. A failure is final only when none is left to run
and the old version is back.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from titan.api.states import JobState
from titan.fsm.jobs.reasons import Reasons
from titan.fsm.replicas import ports, unconfirmed
from titan.fsm.replicas.counts import Replica, all_replicas, live_replicas, rolling_names, wanted
from titan.fsm.replicas.deployments import current_run, failed_job, is_held, is_open, key_of
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.services import deploy_jobs, publishing, scaling
from titan.fsm.services.steps import (
    Action,
    Facts,
    Step,
    are_gone,
    can_add,
    in_removal_order,
    is_drained,
    is_flapping,
    is_heard,
    is_proven,
    is_steady,
    is_vacant,
    may_return,
    step,
    stops_first,
    why_unheard,
)
from titan.fsm.state.model import Job, Run, State, is_ready
from titan.fsm.state.records import Rollout
from titan.fsm.volumes.placement import is_cut_off_from
from titan.ids import JobId
from titan.limits import DEPLOY_ROOM_WAIT_MS
from titan.spec.replicas import is_exclusive
from titan.spec.volumes import persistent


class _Pair(NamedTuple):
    """Holds the live replicas of both versions of a service."""

    declared: Replica  # of the new version
    new: list[Replica]
    old: list[Replica]


def rolling_steps(facts: Facts, run: Run) -> list[Step]:
    """Return the steps of the run's rollout; none if it has none, or has to wait."""
    rollout, state = run.rollout, facts.state
    if rollout is None:
        return []
    pairs = [_pair(state, run, name) for name in rolling_names(state, run)]
    if rollout.failure or not (pairs or is_open(run)):
        unneeded = [
            Step(Action.END, run, job.id, "the rollout has ended", JobState.CANCELLED)
            for job in _prepares(run, rollout)
            if not job.state.is_over
        ]
        back = unneeded + [one for pair in pairs for one in _back(facts, rollout, pair)]
        if not is_open(run):
            return back
        back[:0] = *deploy_jobs.abandoned(facts, run, rollout), *scaling.back_steps(run, rollout)
        is_over = not back and not pairs and _is_restored(facts, run, rollout)
        return [Step(Action.CLOSE, run, next(iter(run.jobs)))] if is_over else back
    failure = _failure(state, run, rollout, pairs) or _ended_kept(state, run, rollout)
    if failure is not None:
        return [failure]
    if (waiting := publishing.awaited(facts, run, rollout)) is not None:
        return waiting
    if not all(job.state.is_over for job in _prepares(run, rollout)):
        return _timeout(facts, run, rollout, pairs)
    has_jobs = is_open(run) and bool(
        deploy_jobs.awaited_jobs(facts, run, rollout) or unconfirmed.jobs(state, run)
    )
    old = [one for pair in pairs for one in pair.old] + _removed(state, run, rollout)
    if not has_jobs and all(_is_done(facts, pair) for pair in pairs):
        if not scaling.is_scaled(facts, run, rollout):
            spare = old if scaling.lacks_room(facts, run, rollout) else []
            stops = [_stop(one, by=run) for one in spare if one.job.live]
            return stops or scaling.next_steps(facts, run, rollout)
        if (waiting := _awaited_kept(facts, run, rollout)) is not None:
            return waiting
        return [
            Step(Action.COMMIT, run, pairs[0].declared.job.id if pairs else next(iter(run.jobs)))
        ]
    found = list(_forward(facts, pairs, old))
    if is_open(run):
        found += _give_way(facts, run, rollout, pairs, old)
    found = _spare_cut_off(facts, run, rollout, found)
    return found or _timeout(facts, run, rollout, pairs)


def _spare_cut_off(facts: Facts, run: Run, rollout: Rollout, steps: list[Step]) -> list[Step]:
    """Leave out the steps against old writers whose offline worker the run needs. It has the time for
    one step to return."""
    state, allowed, failures = facts.state, [], []
    for one in steps:
        old = one.run.jobs[one.job]
        jobs = () if one.run.id == run.id else run.jobs.values()
        needy = (
            job for job in jobs if not job.state.is_over and is_cut_off_from(state, old, run, job)
        )
        if (waiting := next(needy, None)) is None:
            allowed.append(one)
        elif facts.now_ms >= deploy_jobs.progress_ms(run, rollout) + rollout.wait_ms:
            which = state.workers[old.worker].name or old.worker
            why = f"its volume is on worker {which}, which is offline"
            failures.append(Step(Action.FAIL, run, waiting.id, why))
    return allowed or failures[:1]


def _removed(state: State, run: Run, rollout: Rollout) -> list[Replica]:
    """Return the replicas of the services that the file no longer has."""
    runs = {name: current_run(state, run.namespace, name) for name in rollout.removed}
    return [
        one
        for name, old in runs.items()
        if old is not None and old.id == rollout.removed[name]
        for one in live_replicas(old, name)
    ]


def _is_restored(facts: Facts, run: Run, rollout: Rollout) -> bool:
    """Return whether a failed deploy has left nothing, and the old versions serve or have had their
    time."""
    if not all(job.state.is_over for job in run.jobs.values()):
        return False
    if facts.now_ms >= deploy_jobs.progress_ms(run, rollout) + rollout.wait_ms:
        return True
    if any(worker.online for _, worker in unconfirmed.jobs(facts.state, run)):
        return False  # for an offline one, the verdict says that the outcome is unknown
    stops = (
        one for it in unconfirmed.workers(facts.state) if it.online for one in it.stopping.values()
    )
    exiting = (run.services.get(one.job) for one in stops if one.run == run.id)
    if any(one is not None and not one.listens for one in exiting):
        return False  # no route keeps work from a replica without a port
    is_clear = all(is_vacant(facts, run, name) for name in rollout.revisions)
    is_clear = is_clear and not scaling.has_surplus(facts.state, run, rollout)
    return is_clear and all(
        any(is_steady(one, now_ms=facts.now_ms) for one in replicas)
        for replicas in _deployed(facts.state, run, rollout).values()
    )


def _deployed(state: State, run: Run, rollout: Rollout) -> dict[JobId, list[Replica]]:
    """Return the current replicas of the services that the rollout replaces or removes."""
    runs = {
        name: current_run(state, run.namespace, name)
        for name in (*rollout.revisions, *rollout.removed)
    }
    return {name: live_replicas(now, name) for name, now in runs.items() if now is not None}


def unserved(state: State, run: Run, rollout: Rollout) -> tuple[JobId, ...]:
    """Return the deployed services that the rollout is about, and that have no replica that stays ready."""
    return tuple(
        name
        for name, replicas in _deployed(state, run, rollout).items()
        if not any(one.service.sleep for one in replicas)
        if not any(one.is_serving and not is_flapping(one, now_ms=state.now_ms) for one in replicas)
    )


def _give_way(
    facts: Facts, run: Run, rollout: Rollout, pairs: list[_Pair], old: list[Replica]
) -> Iterator[Step]:
    """Stop the old replicas that are in the way of jobs or stop-first services, and let those start."""
    state, jobs = facts.state, deploy_jobs.jobs_of(run)
    # Old code must not start again on a volume that a migration has begun with.
    volumes = {
        name
        for job in jobs
        if is_ready(job) or job.attempts
        for name in persistent(decode_spec(job))
    }
    idle_ms = facts.now_ms - deploy_jobs.progress_ms(run, rollout)
    is_crowded = idle_ms >= DEPLOY_ROOM_WAIT_MS and any(map(is_ready, jobs))
    due = [name for name in rollout.parked if name in run.jobs and not run.jobs[name].waiting_for]
    first = [one for pair in pairs if pair.declared.job.id in due for one in pair.old]
    for replica in old:
        if is_held(state, replica.job) or not (replica.job.live or not replica.job.waiting_for):
            continue
        # Without a port, out of rotation means nothing: it would go on taking work from its queue.
        is_spare = (is_crowded or not replica.service.listens) and replica.is_declared
        if (
            volumes.intersection(persistent(decode_spec(replica.job)))
            or any(one.job is replica.job for one in first)
            or (is_spare and is_drained(facts, replica))
        ):
            yield _stop(replica, by=run)
    by_name = {pair.declared.job.id: pair for pair in pairs}
    is_blocked = bool(unconfirmed.jobs(state, run))
    for name in due:
        if is_blocked and name not in run.services:
            continue
        awaited = [by_name[one] for one in rollout.parked[name] if one in by_name]
        if all(_has_given_way(facts, pair, to=name) for pair in awaited):
            yield Step(Action.UNPARK, run, name)


def _has_given_way(facts: Facts, pair: _Pair, *, to: JobId) -> bool:
    name = pair.declared.job.id
    if to != name and not _is_swapped(facts, pair):
        return False
    if not pair.old or (to != name and pair.old[0].service.listens):
        return True
    is_stopped = all(is_held(facts.state, one.job) or one.job.waiting_for for one in pair.old)
    old = pair.old[0].run
    return is_stopped and are_gone(facts, all_replicas(old, name)) and is_vacant(facts, old, name)


def _pair(state: State, run: Run, name: JobId) -> _Pair:
    current = state.services[key_of(run, name)].current
    old = live_replicas(state.runs[current], name) if current else []
    return _Pair(Replica(run, run.jobs[name], run.services[name]), live_replicas(run, name), old)


def _prepares(run: Run, rollout: Rollout) -> list[Job]:
    return [run.jobs[name] for name in rollout.prepares if name in run.jobs]


def _failure(state: State, run: Run, rollout: Rollout, pairs: list[_Pair]) -> Step | None:
    for job in _prepares(run, rollout):
        # An image without `true` has been pulled all the same.
        lacks_program = bool(job.history) and job.history[-1].finding[1:] == ("true",)
        if job.state.is_over and job.state is not JobState.COMPLETED and not lacks_program:
            return Step(Action.FAIL, run, job.id, job.reason or job.state.value)
    if (failed := failed_job(state, run)) is not None:
        return Step(Action.FAIL, run, failed.id, failed.reason or failed.state.value)
    for pair in pairs:
        for replica in all_replicas(run, pair.declared.job.id):
            if replica.job.state.is_over:
                return step(Action.FAIL, replica, replica.job.reason or replica.job.state.value)
    return None


def _timeout(facts: Facts, run: Run, rollout: Rollout, pairs: list[_Pair]) -> list[Step]:
    """Fail if a job has not become healthy, or prepared, within the time for one step."""
    since_ms = rollout.progress_ms
    if is_open(run):
        if (failure := deploy_jobs.late_job(facts, run, rollout)) is not None:
            return [failure]
        since_ms = deploy_jobs.progress_ms(run, rollout)
    if facts.now_ms < since_ms + rollout.wait_ms:
        return []
    reasons = Reasons(facts.state)
    for job in _prepares(run, rollout):
        if not job.state.is_over:
            why = _joined("it was not prepared in time", reasons.of(run, job))
            return [Step(Action.FAIL, run, job.id, why)]
    for replica in (one for pair in pairs for one in pair.new if is_open(run)):
        if why := why_unheard(facts.state, replica):
            return [step(Action.FAIL, replica, why)]
    late = [one for pair in pairs for one in pair.new if not one.is_healthy]
    if is_open(run):
        late = [one for one in late if not _awaits_turn(run, rollout, one)]
    if any(one.job.live and not is_drained(facts, one) for one in _draining(pairs)) or any(
        one.is_healthy and one.service.out_ms for pair in pairs for one in pair.new
    ):
        late = [one for one in late if one.job.attempts]  # the others wait for these
    for replica in sorted(late, key=lambda one: one.job.waiting_for > 0):
        _, job, service = replica
        what = "it did not stay healthy" if service.released else "it was not healthy in time"
        why = service.detail or ("" if job.live else reasons.of(run, job))
        if is_open(run) and job.live and not why:
            why = job.reason  # how its last attempt ended
        return [step(Action.FAIL, replica, _joined(what, why))]
    for pair in pairs:
        if len(pair.new) < wanted(pair.declared.service) and not can_add(facts.state, run):
            return [step(Action.FAIL, pair.declared, "its run cannot have more jobs")]
    return []


def _awaits_turn(run: Run, rollout: Rollout, replica: Replica) -> bool:
    """Return whether it waits for something that has a deadline of its own."""
    if replica.job.id in rollout.parked:
        return True
    parents = [run.jobs[name] for name in replica.job.parents] if replica.job.waiting_for else []
    return any(
        not one.state.is_over
        and not (one.id in run.services and run.services[one.id].ends_with_run)
        for one in parents
    )


def _joined(what: str, why: str) -> str:
    return f"{what}: {why}" if why else what


def _draining(pairs: list[_Pair]) -> list[Replica]:
    return [one for pair in pairs for one in pair.old if one.service.out_ms]


def _is_done(facts: Facts, pair: _Pair) -> bool:
    run = pair.declared.run
    if not _is_swapped(facts, pair):
        return False
    if not is_open(run):
        return not pair.old or all(is_proven(facts, one) for one in pair.new)
    since_ms = deploy_jobs.ended_ms(run)
    return all(
        is_proven(facts, one) and is_heard(facts, one, since_ms=since_ms) for one in pair.new
    )


def _is_swapped(facts: Facts, pair: _Pair) -> bool:
    return (
        len(pair.new) >= wanted(pair.declared.service)
        and all(one.is_serving for one in pair.new)
        and all(is_drained(facts, one) for one in pair.old)
    )


def _forward(facts: Facts, pairs: list[_Pair], everyone_old: list[Replica]) -> Iterator[Step]:
    for pair in pairs:
        yield from _swap(facts, pair)
        for replica in pair.old:
            if not replica.is_declared and is_drained(facts, replica):
                yield _stop(replica, by=pair.declared.run)
        for replica in pair.new:
            yield from _make_room(facts, replica, everyone_old, siblings=pair.new)
        is_settled = all(one.is_serving for one in pair.new) and all(
            one.is_declared or not one.service.out_ms for one in pair.old
        )
        has_all = len(pair.new) >= wanted(pair.declared.service)
        rollout = pair.declared.run.rollout
        if rollout is not None and pair.declared.job.id in rollout.parked:
            continue
        is_free = is_settled or not pair.old or stops_first(pair.declared)
        if not has_all and is_free and can_add(facts.state, pair.declared.run):
            yield step(Action.ADD, pair.declared)


def _swap(facts: Facts, pair: _Pair) -> Iterator[Step]:
    """Admit a proven replica, and take out the old ones that are then not needed."""
    count = wanted(pair.declared.service)
    active = in_removal_order([one for one in pair.old if not one.service.out_ms])
    admitted = sum(one.is_serving for one in pair.new)
    is_down = not admitted and not any(one.is_serving for one in pair.old)
    for replica in pair.new:
        is_due = replica.is_healthy and (is_down or is_proven(facts, replica))
        if replica.service.out_ms and is_due:
            yield step(Action.ADMIT, replica)
            admitted += 1
            if admitted < count < admitted + len(active):
                yield step(Action.REMOVE, active.pop(0))
    if admitted >= count:
        yield from (step(Action.REMOVE, one) for one in active)


def _stop(replica: Replica, *, by: Run) -> Step:
    if replica.is_declared:
        return step(Action.HOLD, replica, f"stopped to make room for run {by.id}")
    return step(Action.END, replica, f"replaced by run {by.id}")


def _make_room(
    facts: Facts, waiting: Replica, old: list[Replica], *, siblings: list[Replica]
) -> Iterator[Step]:
    """Stop one old replica if a new one cannot start beside them."""
    holders = _holders(facts.state, waiting, old)
    if not holders:
        return
    holder = min(holders, key=lambda one: not one.service.out_ms)
    name = holder.service.of or holder.job.id
    others = [one for one in (*old, *siblings) if (one.service.of or one.job.id) == name]
    is_alone = not any(one.is_serving and one.job is not holder.job for one in others)
    if is_alone or is_drained(facts, holder):  # with nobody to take over, draining is downtime
        yield _stop(holder, by=waiting.run)
    elif not holder.service.out_ms:
        yield step(Action.REMOVE, holder)


def _holders(state: State, waiting: Replica, others: list[Replica]) -> list[Replica]:
    """Return those of the other replicas that keep this one from starting, in the order of their
    removal."""
    run, job, service = waiting
    if not is_ready(job):
        return []
    running = in_removal_order([one for one in others if one.job.live])
    if is_exclusive(spec := decode_spec(job)):
        found = [one for one in running if is_exclusive(decode_spec(one.job))]
        if is_open(run):  # a service may have been renamed
            mine = set(persistent(spec))
            shared = [one for one in found if mine.intersection(persistent(decode_spec(one.job)))]
            if shared:
                return shared
        if found := [one for one in found if one.job.id == spec.id]:
            return found
    if not service.port or ports.others_free(state, run, job, port=service.port, machine=""):
        return []
    return [one for one in running if one.service.bound == service.port]


def _back(facts: Facts, rollout: Rollout, pair: _Pair) -> Iterator[Step]:
    """Remove the new replicas as the old ones return. `steady_steps` starts those."""
    run, declared = pair.declared.run, next((one for one in pair.old if one.is_declared), None)
    if stops_first(pair.declared):
        yield from (_end_failed(rollout, one) for one in in_removal_order(pair.new))
        return
    serving = sum(one.is_serving for one in pair.old)
    if declared is not None and declared.service.out_ms and not declared.service.leaving_ms:
        yield from [step(Action.ADMIT, declared)] if may_return(facts, declared) else ()
        serving += declared.is_healthy
    count = 0 if declared is None else wanted(declared.service)
    spare = serving + sum(one.is_serving for one in pair.new) - count
    is_late = facts.now_ms >= rollout.progress_ms + rollout.wait_ms
    blocking = [one for waiting in pair.old for one in _holders(facts.state, waiting, pair.new)][:1]
    for replica in in_removal_order(pair.new):
        is_blocking = any(one.job is replica.job for one in blocking)
        is_last = len(pair.new) == 1
        if is_drained(facts, replica) or (is_blocking and is_last and not serving):
            if is_last or not replica.is_declared:
                yield _end_failed(rollout, replica)
            elif is_blocking:
                yield step(Action.HOLD, replica, rolled_back(run))
        elif not replica.service.out_ms and (
            spare > 0 or is_late or is_blocking or not replica.is_healthy
        ):
            spare -= replica.is_healthy
            yield step(Action.REMOVE, replica)


def _end_failed(rollout: Rollout, replica: Replica) -> Step:
    is_cause = replica.job.id == rollout.failed_job
    why = f"{rollout.failure}; rolled back" if is_cause else rolled_back(replica.run)
    return step(Action.END, replica, why, JobState.FAILED)


def rolled_back(run: Run) -> str:
    """Return the reason of a replica that ends because another job failed."""
    assert run.rollout is not None
    return f"rolled back because '{run.rollout.failed_job}' failed"


# --- Unchanged services, which share the verdict of their file ------------------------------------
# They belong to other runs, and count by name: a restart or a snapshot meanwhile only delays the verdict.


def _replicas(state: State, run: Run, name: JobId) -> list[Replica]:
    known = state.services.get(key_of(run, name))
    versions = () if known is None else filter(None, (known.current, known.candidate))
    return [one for version in versions for one in live_replicas(state.runs[version], name)]


def _ended_kept(state: State, run: Run, rollout: Rollout) -> Step | None:
    """Fail if one was stopped, or has failed for good."""
    for name in rollout.kept:
        if name not in rollout.scalings and not _replicas(state, run, name):
            return Step(Action.FAIL, run, name, "it was stopped or has ended during the deploy")
    return None


def _awaited_kept(facts: Facts, run: Run, rollout: Rollout) -> list[Step] | None:
    """Return None if all are up. Otherwise the deploy waits, and fails after the time for one step."""
    state, due_ms = facts.state, deploy_jobs.progress_ms(run, rollout) + rollout.wait_ms
    found: list[Step] | None = None
    for name in rollout.kept:
        replicas = _replicas(state, run, name)
        if any(one.service.sleep for one in replicas):
            continue
        up = [one for one in replicas if one.is_serving and not why_unheard(state, one)]
        if not replicas or any(is_steady(one, now_ms=facts.now_ms) for one in up):
            continue
        if facts.now_ms >= due_ms and not any(one.service.health_ms < due_ms for one in up):
            first = replicas[0]
            detail = Reasons(state).of(first.run, first.job) if not up else "it keeps exiting"
            why = why_unheard(state, first) or f"it is not healthy: {detail}"
            return [Step(Action.FAIL, run, name, why)]
        found = []
    return found
