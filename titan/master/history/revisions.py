"""The archived revision that a rollback returns to."""

from __future__ import annotations

from typing import Final

from titan import limits
from titan.api.services import RedeployService
from titan.errors import NotFound, Unavailable
from titan.fsm.replicas.endpoints import resolve
from titan.fsm.secrets import earlier
from titan.fsm.services.history import revision_of
from titan.fsm.services.redeploy import may_return_to, source_of
from titan.fsm.state.model import Run
from titan.ids import RunId
from titan.master.history import index
from titan.master.history.reading import Reading
from titan.master.history.selection import Selection
from titan.master.history.store import SegmentStore

_HINT: Final = "deploy that version again, or choose another with --revision"


async def archived_source(
    store: SegmentStore, command: RedeployService, *, namespace: str
) -> RunId:
    """Its run; "" if the runs in memory decide. Raises `NotFound` and `Unavailable`."""
    reading, name = Reading(store, namespace), command.name
    namespace, state = reading.namespace, store.replica.state
    if command.action != "rollback" or command.run in state.runs:
        return RunId("")
    live = source_of(state, command, namespace=namespace)
    known = revision_of(live, name) if isinstance(live, Run) else 0
    own = (one for one in state.segments.values() if one.namespace == namespace)
    if (known and command.revision) or all(one.revisions.get(name, 0) <= known for one in own):
        return RunId("")
    await store.catch_up(namespace)
    selection, where = Selection(store, namespace), index.marked(namespace, index.SERVICE + name)
    found = await selection.add(
        lambda one: one.newest(where, limit=limits.HISTORY_RELATED_RUNS_MAX)
    )
    if selection.gap and not command.revision:
        raise Unavailable(f"cannot tell which revision is the last good one: {selection.gap}")
    for one in found:
        run, number = one.head.outline, revision_of(one.head.outline, name)
        is_good = run.rollout is not None and not run.rollout.failure
        if not (
            number == command.revision or (not command.revision and is_good and number > known)
        ):
            continue
        await reading.include(run.id)
        whole = reading.whole.runs[run.id]
        secrets = earlier.forgotten(reading.whole, whole, whole.jobs[name])
        current = resolve(reading.whole, namespace, name)
        if not (secrets or may_return_to(reading.whole, command, whole, current=current)):
            continue  # the same as the current one
        what = f"service '{name}' cannot return to revision {number}"
        if not selection.has_files(one):
            raise NotFound(f"{what}: its files have expired", hint=_HINT)
        if secrets:
            raise NotFound(f"{what}: its value of {', '.join(secrets)} is not kept", hint=_HINT)
        return run.id
    if selection.gap:
        raise Unavailable(f"cannot tell whether the revision exists: {selection.gap}")
    return RunId("")
