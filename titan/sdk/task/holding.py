"""Keeps an attempt from replaying records of an earlier release that it would not find again.

The leader holds some such tasks before they start, but it sees neither the blobs of steps nor which steps
are ambiguous. See "Held tasks" in `titan/fsm/DESIGN.md`.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

from msgspec.structs import replace

from titan.api import old_records
from titan.api.calls import EarlierCalls
from titan.api.jobs import GetJobSpec
from titan.api.steps import (
    HISTORY_FULL,
    PLAIN_KEYS,
    GetStepValues,
    ListSteps,
    RecordStep,
    StepValue,
    StepView,
)
from titan.api.waits import SuspendAttempt, Wait
from titan.common.user_log import warn
from titan.errors import UserError
from titan.ids import AttemptId, JobId, RunId
from titan.limits import HELD_TASK_RETRY_MS
from titan.sdk.task.context import identity
from titan.sdk.task.history import has_stored_keys
from titan.sdk.task.stored_keys import StoredKeys
from titan.spec import editions
from titan.spec.model import JobSpec

if TYPE_CHECKING:
    from titan.sdk.cluster import Cluster


async def has_old_records(cluster: Cluster, earlier: EarlierCalls, *, run: str, job: str) -> bool:
    """Tell whether this release cannot replay what the job's attempts have left."""

    async def edition_of(name: str) -> int:
        return (await cluster.read(GetJobSpec(run=RunId(run), job=JobId(name)), JobSpec)).edition

    if old_records.has_old_entries(earlier.history):
        return True
    if PLAIN_KEYS not in earlier.history:
        stored = await read_stored_keys(cluster, earlier, run=run, job=job)
        if stored is not None and stored.is_ambiguous():
            return True
    if old_records.is_checked(earlier.history):
        return False
    call = old_records.first_reused_call(earlier)
    if call is not None and not editions.is_current(await edition_of(call)):
        return True
    if not earlier.has_steps:
        return False
    edition, query = await edition_of(job), GetStepValues(run=RunId(run), job=JobId(job))
    while steps := await cluster.read(query, list[StepValue]):
        if old_records.has_old_steps(steps, history=earlier.history, edition=edition):
            return True
        for step in () if editions.is_current(edition) else steps:
            if step.blob and old_records.has_inferred_effects(await cluster.fetch(step.blob)):
                return True
        query = replace(query, after=steps[-1].key)
    return False


async def read_stored_keys(
    cluster: Cluster, earlier: EarlierCalls, *, run: str, job: str
) -> StoredKeys | None:
    """Return the keys of the job's steps from releases up to 0.7.0, if it has any."""
    if not has_stored_keys(earlier):
        return None
    query = ListSteps(run=RunId(run), job=JobId(job))
    steps = [step async for step in _pages(cluster, query)] if earlier.has_steps else []
    return StoredKeys(earlier, steps)


async def _pages(cluster: Cluster, query: ListSteps) -> AsyncIterator[StepView]:
    while page := await cluster.read(query, list[StepView]):
        for step in page:
            yield step
        query = replace(query, after=page[-1].key)


async def hold(cluster: Cluster, earlier: EarlierCalls) -> None:
    """Tell the leader of the old records, and suspend the task, which uses up no retry.

    Returns only if the task cannot be suspended, like a service or a cancelled task that cleans up.
    """
    attempt = AttemptId(identity().attempt)
    warn("held_task", f"the task is {old_records.CAUSE}; see `titan why`", once=False)
    # A leader that has been told and still starts the task is of 0.7.0, and would do so again.
    is_futile = old_records.REFUSED_ENTRY in earlier.history or HISTORY_FULL in earlier.history
    note = RecordStep(key="", name="", work="", history={old_records.REFUSED_ENTRY: b""})
    suspend = SuspendAttempt(waits=(Wait(),), within_ms=HELD_TASK_RETRY_MS if is_futile else 1)
    with contextlib.suppress(UserError):
        await cluster.write(note, attempt=attempt)
        if await cluster.write(suspend, attempt=attempt):
            await asyncio.Event().wait()  # The worker ends the process.
