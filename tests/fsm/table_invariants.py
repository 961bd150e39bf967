"""The invariants of single tables of the state. `invariants.validate` checks them all."""

from __future__ import annotations

from itertools import pairwise

from titan.api.states import JobState, RankRecord
from titan.fsm.backlog.phases import job_of, phase_of
from titan.fsm.cluster.audit import _bound
from titan.fsm.cluster.namespaces import holdings
from titan.fsm.kernel import timers
from titan.fsm.kernel.timers import DEPENDENTS
from titan.fsm.rules.ranks import first_of, peers_of
from titan.fsm.state.dependencies import AWAITING_MS
from titan.fsm.state.features import Feature
from titan.fsm.state.inputs import BLOCKED_MS
from titan.fsm.state.model import TABLES, Attempt, Run, State, is_ready
from titan.fsm.state.packed import form_key, packed
from titan.fsm.transient.held import is_transient
from titan.fsm.volumes import folders
from titan.fsm.volumes.placement import keys_of
from titan.ids import DEFAULT_NAMESPACE
from titan.limits import AUDIT_CHARS_MAX, NAMESPACES_MAX, RUN_NOTES_MAX
from titan.spec.namespaces import namespace_of
from titan.spec.version_gates import Since


def validate_orders(state: State) -> None:
    """Each kind within its bounds, in order, with numbers that were drawn."""
    for kind, ring in state.orders.items():
        assert 0 < len(ring) <= _bound(state, kind), f"{len(ring)} orders about {kind}"
        for order in ring:
            assert order.kind == kind, f"{order} is filed under {kind}"
            assert order.who, f"{order} was given by nobody"
            assert len(order.object) <= AUDIT_CHARS_MAX, f"{order} has a long name"
        for before, after in pairwise(ring):
            assert before.number < after.number, f"{after} comes before {before}"
    newest = max((ring[-1].number for ring in state.orders.values()), default=0)
    assert state.next_order == newest + 1, f"order {newest} is followed by {state.next_order}"


def validate_volumes(state: State) -> None:
    """Every live attempt is the one writer of its volumes, and runs where they are."""
    for attempt in state.attempts.values():
        run = state.runs[attempt.run]
        job = run.jobs[attempt.job]
        for key in keys_of(run, job) if job.features & Feature.VOLUME else ():
            volume = state.volumes[key]
            assert volume.writer == attempt.id, f"{key} has two writers"
            assert not volume.is_idle, f"{key} has a writer and counts as idle"
            assert volume.folder, f"{key} has no folder"
            assert volume.folder.worker == attempt.worker, f"{key} is on another worker"
    for key, volume in state.volumes.items():
        numbers = [one.number for one in volume.snapshots]
        assert volume.restores in (0, *numbers), f"{key} restores a snapshot that is gone"
        if volume.is_placed and volume.folder and (home := state.workers.get(volume.folder.worker)):
            assert volume.folder.name not in home.discarded, f"{key} is about to be removed"
    for key, kept in state.kept_folders.items():
        assert kept, f"{key} has an empty list of folders"
        assert len({one.folder for one in kept}) == len(kept), f"{key} lists a folder twice"
        for one in folders.listed(state, key):
            if (home := state.workers.get(one.folder.worker)) is not None:
                assert one.folder.name not in home.discarded, f"{key} is about to lose a folder"


def validate_steps(state: State) -> None:
    """Invariants: whose steps there are, and how large."""
    for run, jobs in state.steps.items():
        assert jobs, f"run {run} has an empty list of steps"
        for name, of_job in jobs.items():
            job = state.job(run, name)
            assert job is not None, f"{run}/{name} is gone and has steps"
            assert of_job.is_done == (job.state is JobState.COMPLETED), f"steps of {run}/{name}"
            size = sum(len(step.value) for step in of_job.made.values())
            assert of_job.size == size, f"the steps of {run}/{name} have {size} bytes"
            for step in of_job.made.values():
                assert not step.blob or step.blob in state.blobs, (
                    f"{run}/{name}: {step.blob} is gone"
                )


def validate_ranks(state: State, attempt: Attempt) -> None:
    """Raise `AssertionError` unless the attempt agrees with the other ranks of its job."""
    first, name = first_of(state, attempt), f"rank {attempt.rank} (attempt {attempt.id})"
    assert attempt.rank < len(first.ranks), f"{name} is unknown to rank 0"
    assert first.ranks[attempt.rank] == RankRecord(attempt.worker), f"{name} counts as ended"
    assert attempt.fence == first.fence, f"{name} was assigned by another entry"
    if attempt is first:
        assert all(one.job == first.job for one in peers_of(state, first)), f"{name} has strangers"
        assert len({one.worker: None for one in first.ranks}) == len(first.ranks), "shared worker"
        assert not any(one.exit_code or one.cause for one in first.ranks), f"{name} outlived a peer"


def validate_namespaces(state: State) -> None:
    """Everything is in a namespace that is known, and refers to nothing of another."""
    assert len(state.namespaces) <= NAMESPACES_MAX, "too many namespaces"
    for name in (*holdings(state), *map(namespace_of, state.orders)):
        assert name == DEFAULT_NAMESPACE or name in state.namespaces, f"{name} is no namespace"
    for run in state.runs.values():
        above = state.runs.get(run.parent_run)
        assert above is None or above.namespace == run.namespace, f"{run.id} has left its parent"
        for budget in run.budgets:
            assert namespace_of(budget) == run.namespace, f"{run.id} is under {budget}"
    for table, declared in TABLES.items():
        fields = declared.qualified
        for key, row in getattr(state, table).items() if fields else ():
            for name in (getattr(row, field) for field in fields):
                assert namespace_of(name) == namespace_of(key), f"{key} refers to {name}"


def validate_held(state: State) -> None:
    """Raise `AssertionError` unless every held result is the transient result of a completed job."""
    for name, results in state.held_results.items():
        assert results, f"run {name} has an empty list of held results"
        run = state.runs[name]
        for job in results:
            assert is_transient(state, run, job), f"{name}/{job} is held and not transient"
            assert run.jobs[job].state is JobState.COMPLETED, f"{name}/{job} is held too early"


def validate_objects(state: State) -> None:
    """Raise `AssertionError` unless each blob has one place and no object in use is garbage."""
    stores = state.object_stores
    assert sum(one.is_current for one in stores.values()) <= 1, "several stores are current"
    for blob in state.blobs.values():
        assert bool(blob.holders) == (blob.stored is None), f"blob {blob.digest} has no one place"
        if blob.stored is not None:
            assert blob.stored.store in stores, f"the store of blob {blob.digest} is gone"
            assert blob.stored.name not in state.object_garbage, f"{blob.digest} will be deleted"
    for name, garbage in state.object_garbage.items():
        assert not stores[garbage.store].is_detached, f"{name} belongs to another cluster"


def validate_scans(state: State) -> None:
    """Invariant: every blocked job waits for a pending scan or for another job."""
    scanning = {(one.run, name) for one in state.scans.values() for name in one.jobs}
    for run in state.runs.values():
        readers = run.inputs.readers.values() if run.inputs is not None else ()
        for job in run.jobs.values():
            if job.not_before_ms == BLOCKED_MS and (run.id, job.id) not in scanning:
                assert any(job.id in names for names in readers), f"nothing unblocks {job.id}"


def validate_notes(state: State) -> None:
    """Within their bound, and numbered in order."""
    for run in state.runs.values():
        numbers = [*(note.number for note in run.notes), run.last_note + 1]
        assert len(run.notes) <= RUN_NOTES_MAX, f"too many notes on {run.id}"
        assert numbers == sorted(set(numbers)), f"the notes on {run.id} are out of order"


def validate_dependencies(state: State, counted: dict[tuple[str, tuple[str, ...]], int]) -> None:
    """Every waiting dependency will hear of the end of its source."""
    listed = set(state.archived_inputs)
    for run, awaited in state.dependents.items():
        assert awaited, f"nothing depends on run {run}"
        for name, dependents in awaited.items():
            listed.update(dependents.waiting)
            if (source := state.job(run, name)) is None or source.state.is_over:
                assert (DEPENDENTS, (run, name)) in counted, f"nobody passes on {run}/{name}"
    for run in state.runs.values():
        for job in run.jobs.values():
            if job.not_before_ms == AWAITING_MS:
                assert (run.id, job.id) in listed, f"{run.id}/{job.id} waits forever"


def validate_backlog(state: State) -> None:
    """Each packed call reads as its run does, has the form of that run, and is indexed once."""
    backlog, calls = state.backlog, list(filter(None, map(packed, state.runs.values())))
    assert not calls or state.version >= Since.PACKED_CALLS, "an older master cannot read these"
    assert not backlog.reached, "calls are left to pack"
    if calls or backlog.whole is not None:
        whole = {name for name, run in state.runs.items() if not packed(run)}
        assert set(backlog.whole or ()) == whole, "the index of whole runs is wrong"
    for call in calls:
        run = call.unpack()
        job, phase = job_of(run), phase_of(run, now_ms=0)
        key = form_key(run, job, phase=phase, is_ready=is_ready(job))
        assert backlog.forms.get(key) is call.form, f"{run.id} has another form"
        for name in Run.__struct_fields__:
            assert getattr(call, name) == getattr(run, name), f"{run.id} shows another {name}"
        assert not call.timer_seq or timers.counts(state, timers.timer_of(call))
    for form in backlog.forms.values():
        own = [call for call in calls if call.form is form]
        assert own, "a form has no calls"
        by_due = sorted(own, key=lambda call: (call.due_ms, call.id))
        by_seq = sorted(own, key=lambda call: call.seq) if form.record.is_ready else []
        assert list(map(id, (*form.calls, *form.ready))) == list(map(id, (*by_due, *by_seq)))
        assert (len(form.calls), len(form.ready)) == (len(by_due), len(by_seq))
        assert form.data_bytes == sum(len(call.data) for call in own)
    timed = sorted((call for call in calls if call.timer_seq), key=timers.timer_of)
    assert list(map(id, backlog.timed)) == list(map(id, timed)), "the index of timers is wrong"
