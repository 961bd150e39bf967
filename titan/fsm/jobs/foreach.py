"""A foreach job: one instance per element of a list, and the job itself is where they join.

Nothing runs for the job itself. Once its trigger holds and `when` lets it, the list is decided; only a
rerun changes it (`titan/fsm/mutations/foreach_lists.py`).
Instances named `<id>.0`, `<id>.1`, … join the run in pieces that one entry can afford, with the
parents of the job; they start as they come. With the last of them the job waits for all of them
(`all_done`) instead, and then ends as they did. Each step is an answer of `runs/conditions.py`, to a
question that is asked at a settled run only, as jobs are added. The revision of the run stays what it was:
nobody changed what was declared.
"""

from __future__ import annotations

from typing import Any

import msgspec

from titan import limits
from titan.api.states import JobState
from titan.calls.plain_outputs import collected_json
from titan.fsm.budgets import debits
from titan.fsm.expressions.filling import failed_instances
from titan.fsm.jobs import lifecycle
from titan.fsm.jobs.attach import grow
from titan.fsm.jobs.edges import relink
from titan.fsm.kernel import allowances
from titan.fsm.kernel.events import JobChanged
from titan.fsm.kernel.handlers import Turn
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.results import tolerance
from titan.fsm.rules import authors
from titan.fsm.rules.admission import make_jobs
from titan.fsm.rules.declared_versions import rules_of
from titan.fsm.rules.retry_policy import decode_spec, encode_spec, has_expressions
from titan.fsm.rules.trigger_rules import assess, is_upstream_failed, why_never
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, declared_parents
from titan.fsm.state.records import Expansion, instance_id
from titan.ids import JobId, is_job_id
from titan.limits import (
    FOREACH_EDGES_MAX,
    FOREACH_INSTANCES_MAX,
    JOB_SPEC_BYTES_MAX,
    OUTPUT_BYTES_MAX,
)
from titan.spec.conditions import ITEM, ITEM_INDEX, asks_each
from titan.spec.messages import msg
from titan.spec.model import JobSpec
from titan.spec.operations import ExpressionError
from titan.spec.typed_values import to_json
from titan.spec.version_gates import Since

_STEPS_EACH = 4  # what making an instance takes besides its edges, in edges
_ENVELOPE_BYTES = 256  # names around an element in the declaration of its instance
_EDGE_BYTES = 16
_BAD = (JobState.FAILED, JobState.DEAD, JobState.CANCELLED)

# --- who they are ---------------------------------------------------------------------------------


def instances(run: Run, job: JobId) -> list[JobId]:
    """The instances for the current list of a job, in order; none when it is no foreach job."""
    known = run.foreach.get(job)
    return [instance_id(job, place) for place in range(known.listed)] if known else []


def made_instances(run: Run, job: JobId) -> list[JobId]:
    """All instances that exist, also those beyond the end of the current list."""
    known = run.foreach.get(job)
    return [instance_id(job, place) for place in range(known.made)] if known else []


def is_surplus(run: Run, job: JobId, *, of: JobId) -> bool:
    """Whether the job is an instance beyond the end of the current list."""
    known = run.foreach[of]
    owner, _, place = job.rpartition(".")
    return owner == of and place.isdigit() and known.listed <= int(place) < known.made


def lineage(run: Run, name: JobId) -> list[Job]:
    """Return the jobs whose list this foreach job follows, from the top, and then the job itself."""
    found = []
    while name in run.foreach:
        found.append(run.jobs[name])
        name = decode_spec(found[-1]).foreach_of
    return found[::-1]


def to_retry(run: Run, job: Job, *, is_whole: bool = False) -> list[JobId]:
    """Those that a retry of the job runs again: all when it `is_whole` and the job has completed."""
    if is_whole and job.state is JobState.COMPLETED:
        return instances(run, job.id)
    return [name for name in instances(run, job.id) if run.jobs[name].state in _BAD]


def with_item_of(spec: JobSpec, job: Job) -> JobSpec:
    """A declaration whose environment was changed, with the element that the instance is for."""
    if not spec.instance_of:
        return spec
    known = decode_spec(job).env
    own = {name: known[name] for name in (ITEM, ITEM_INDEX) if name in known}
    return msgspec.structs.replace(spec, env={**spec.env, **own})


# --- the list -------------------------------------------------------------------------------------


def encoded(spec: JobSpec, found: Any) -> tuple[bytes, ...]:
    """Return the JSON of each element. Raises `ExpressionError` if the value is not a list."""
    if not isinstance(found, list):
        raise ExpressionError(msg("foreach: {} is not a list", spec.foreach))
    return tuple([to_json(each) for each in found])


def followed(turn: Turn, run: Run, spec: JobSpec) -> tuple[bytes, ...]:
    """Return the list of the job that `foreach: JOB` names. Raises `ExpressionError`."""
    if not has_list(turn, run, spec.foreach_of):
        raise ExpressionError(f"foreach: job '{spec.foreach_of}' has no instances")
    elements = elements_of(run, spec.foreach_of)
    turn.at.budget.left -= len(elements)
    return elements


def has_list(turn: Turn, run: Run, name: JobId) -> bool:
    """Whether the job has a list. It loses it when a rerun skips it or finds none."""
    known = run.foreach.get(name)
    if known is None or known.listed or turn.state.version < Since.INPUT_IDENTITY:
        return known is not None
    return run.jobs[name].state not in (JobState.SKIPPED, JobState.FAILED)


def elements_of(run: Run, job: JobId) -> tuple[bytes, ...]:
    """Return the items of the job's instances."""
    return tuple([decode_spec(run.jobs[name]).env[ITEM].encode() for name in instances(run, job)])


def decide(turn: Turn, run: Run, job: Job, spec: JobSpec, elements: tuple[bytes, ...]) -> None:
    """Take the job's first list. Raises as `check`."""
    check(turn, run, job, spec, elements)
    allowances.expand(turn.state, run.namespace, size=growth_bytes(run, job, elements))
    run.foreach[job.id] = Expansion(len(elements), elements)


def check(turn: Turn, run: Run, job: Job, spec: JobSpec, elements: tuple[bytes, ...]) -> None:
    """Raise `ExpressionError` when there cannot be an instance for each element."""
    made = run.foreach[job.id].made if job.id in run.foreach else 0
    why = _why_not(run, as_declared(run, job, spec), spec, elements, made=made)
    size = growth_bytes(run, job, elements)
    if not why and (size or job.id not in run.foreach):
        refusal = debits.why_not_more(turn.state, run, jobs=len(elements) - made)
        refusal = refusal or allowances.why_not_expand(turn.state, run.namespace, size=size)
        why = "" if refusal is None else refusal.why
    if why:
        raise ExpressionError(f"foreach: {why}")


def growth_bytes(run: Run, job: Job, elements: tuple[bytes, ...]) -> int:
    """Estimate the memory of the instances that this list adds."""
    added = elements[run.foreach[job.id].count if job.id in run.foreach else 0 :]
    spec = decode_spec(job)
    edges = len(as_declared(run, job, spec).parents)
    each = limits.JOB_MEMORY_BYTES + len(job.spec) - len(spec.foreach_items) + _EDGE_BYTES * edges
    return len(added) * each + sum(map(len, added))


def _why_not(run: Run, job: Job, spec: JobSpec, elements: tuple[bytes, ...], *, made: int) -> str:
    count = len(elements)
    if count > FOREACH_INSTANCES_MAX:
        return f"{count} elements; at most {FOREACH_INSTANCES_MAX}"
    total = len(run.jobs) + count - made
    if total > limits.JOBS_PER_RUN_MAX:
        return msg(
            "{} jobs with its instances; a run can have at most {}", total, limits.JOBS_PER_RUN_MAX
        )
    if count * len(job.parents) > FOREACH_EDGES_MAX:
        return msg(
            "{} elements and {} parents: add an intermediate join job", count, len(job.parents)
        )
    room = JOB_SPEC_BYTES_MAX - len(encode_spec(_template(job, spec))) - _ENVELOPE_BYTES
    for place, element in enumerate(elements):
        name = instance_id(job.id, place)
        if len(element) > room:
            return f"element {place} takes {len(element)} bytes; put data into a file"
        if place >= made and name in run.jobs:
            return f"the id '{name}' of an instance is taken"
        if not is_job_id(name):
            return msg("invalid instance id '{}': the job id is too long", name)
    return ""


# --- its instances --------------------------------------------------------------------------------


def go_on(turn: Turn, run: Run, job: Job, spec: JobSpec) -> None:
    """The next piece: some more instances, the tie to all of them, or the end of the job."""
    known = run.foreach[job.id]
    if known.elements:
        _make_some(turn, run, job, spec, known)
        lifecycle.ask_soon(turn, run, job)
    elif known.count and not _is_tied(job, known):
        if _followers_are_made(turn, run, job):
            _tie(turn, run, job, known)
        else:
            lifecycle.ask_soon(turn, run, job)
    else:
        _join(turn, run, job, spec, known)


def _followers_are_made(turn: Turn, run: Run, job: Job) -> bool:
    """Let jobs below have their instances now if those go with the instances of this one, and so on down:
    they start one by one. One that cannot says so when its turn comes. False when there is more to make."""
    for name in job.children:
        child = run.jobs[name]
        if child.state is not JobState.PENDING or child.unpaid or not has_expressions(child):
            continue
        spec = decode_spec(child)
        if spec.foreach_of != job.id or spec.instance_of:
            continue
        if child.id not in run.foreach:
            try:
                decide(turn, run, child, spec, followed(turn, run, spec))
            except ExpressionError:
                continue
        known = run.foreach[child.id]
        if known.elements:
            _make_some(turn, run, child, spec, known)
            return False
        if not _is_tied(child, known):
            if not _followers_are_made(turn, run, child):
                return False
            _tie(turn, run, child, known)
    return True


def _template(job: Job, spec: JobSpec) -> JobSpec:
    return msgspec.structs.replace(
        spec,
        depends_on=job.parents,
        when=spec.when if asks_each(spec) else "",
        foreach="",
        foreach_items=b"",
        instance_of=job.id,
    )


def _make_some(turn: Turn, run: Run, job: Job, spec: JobSpec, known: Expansion) -> None:
    budget, steps = turn.at.budget, _STEPS_EACH + len(job.parents)
    many = max(1, min(limits.FOREACH_PER_ENTRY, budget.allowance // steps))
    template, first = _template(job, spec), known.made
    specs = [
        msgspec.structs.replace(
            template,
            id=instance_id(job.id, place),
            depends_on=_parents(template, place),
            env={**template.env, ITEM: element.decode(), ITEM_INDEX: str(place)},
        )
        for place, element in enumerate(known.elements[:many], start=first)
    ]
    made = make_jobs(specs, version=turn.state.version, rules=run.saved_rules)
    if isinstance(made, Rejected):  # their ids and sizes are known to be right
        raise ExpressionError(f"foreach: {made.why}")
    run.foreach[job.id] = Expansion(known.count, known.elements[many:])
    authors.sign(run, made, job.authors)
    grow(turn.state, run, made)
    budget.left -= steps * len(made)
    turn.events.extend(JobChanged(run.id, one.id, one.state) for one in made)
    lifecycle.place(turn, run, made)


def _parents(template: JobSpec, place: int) -> tuple[JobId, ...]:
    """Those of the job, with the one instance that this one goes with instead of all."""
    with_one = template.foreach_of
    return tuple(
        [instance_id(name, place) if name == with_one else name for name in template.depends_on]
    )


def _is_tied(job: Job, known: Expansion) -> bool:
    return job.parents[-1:] == (instance_id(job.id, known.count - 1),)


def _tie(turn: Turn, run: Run, job: Job, known: Expansion) -> None:
    """All instances are there: from now on the job waits for the last of them to end."""
    names = tuple([run.jobs[name].id for name in made_instances(run, job.id)])
    job.parents = (*job.parents, *names)
    job.trigger = "all_done"
    for name in names:
        lifecycle.link_in_order(run, run.jobs[name], child=job)
    job.waiting_for = lifecycle.waiting_for(run, job)
    turn.at.budget.left -= known.count
    if not job.waiting_for:
        lifecycle.ask_soon(turn, run, job)
    elif job.features & Feature.ON_FAILURE and decode_spec(job).fail_fast:
        tolerance.stop_soon(turn, run, job.id)  # one may have failed before the last were made


def as_declared(run: Run, job: Job, spec: JobSpec) -> Job:
    """Return the job with the parents and trigger that it had before it waited for its instances."""
    known = run.foreach.get(job.id)
    if known is None or not _is_tied(job, known):
        return job
    return msgspec.structs.replace(job, parents=declared_parents(run, job), trigger=spec.trigger)


def untie(turn: Turn, run: Run, job: Job) -> None:
    """Stop waiting for the instances, so that the job can make more."""
    declared = as_declared(run, job, decode_spec(job))
    lifecycle.withdraw(turn, run, job)
    job.trigger = declared.trigger
    relink(run, {job.id: declared.parents})
    job.waiting_for = lifecycle.waiting_for(run, job)
    lifecycle.place(turn, run, [job])


# --- where they join ------------------------------------------------------------------------------


def _join(turn: Turn, run: Run, job: Job, spec: JobSpec, known: Expansion) -> None:
    """All have ended: so does the job."""
    declared = as_declared(run, job, spec)
    culprit = assess(run, declared).culprit  # one that was retried meanwhile
    if spec.allow_failure or run.tolerated:
        tolerance.judge(turn, run, spec, [run.jobs[name] for name in instances(run, job.id)])
    to, reason = _end_of(run, job, spec, known)
    if culprit is not None:
        job.upstream_failed = is_upstream_failed(run, declared, culprit)
        to, reason = JobState.SKIPPED, why_never(declared, culprit)
    elif to is JobState.COMPLETED:
        job.output, reason = _outputs(
            run, job, version=turn.state.version, rules=rules_of(turn.state, run)
        )
        if run.tolerated and (lost := failed_instances(run, job.id)):
            run.partial[job.id] = len(lost)
            without = f"completed without {len(lost)} of {known.listed} items, which failed"
            reason = f"{without}; {reason}" if reason else without
    lifecycle.end(turn, run, job, to=to, reason=reason)
    lifecycle.settle(turn, run, [job])


def _end_of(run: Run, job: Job, spec: JobSpec, known: Expansion) -> tuple[JobState, str]:
    bad = [name for name in to_retry(run, job) if name not in run.tolerated]
    failed = [name for name in bad if run.jobs[name].state is not JobState.CANCELLED]
    if not bad:
        return JobState.COMPLETED, ""
    worst = failed or bad
    to = JobState.FAILED if failed else JobState.CANCELLED
    first = run.jobs[worst[0]]
    why = f"{len(worst)} of {known.listed} instances did not complete"
    if failed and spec.allow_failure:
        why += ", which is more than allow_failure permits"
    return to, f"{why}; the first, '{first.id}', is {first.state.value}"


def _outputs(run: Run, job: Job, *, version: int, rules: int) -> tuple[bytes, str]:
    """The outputs of all instances as a JSON list, in order; null for one that has none."""
    parts: list[bytes] = []
    size = 2
    for name in instances(run, job.id):
        output = run.jobs[name].output
        parts.append(
            collected_json(output, job=name, version=version, rules=rules) if output else b"null"
        )
        size += len(parts[-1]) + 1
        if size > OUTPUT_BYTES_MAX:
            if version >= Since.LARGE_FAN_OUTS:
                return b"", ""  # Its readers collect it: see `uncollected`.
            return (
                b"",
                msg(
                    "has no output: the outputs of its instances exceed {} bytes", OUTPUT_BYTES_MAX
                ),
            )
    return b"[" + b",".join(parts) + b"]", ""
