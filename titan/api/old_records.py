"""Tells by a task's records whether this release cannot replay them, so that it has to be held.

`JobSpec.edition` cannot decide that, because a program could choose another edition than its job had.
Plain steps and waits are the same in all editions. See "Held tasks" in `titan/fsm/DESIGN.md`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, Protocol

from titan.api.calls import EarlierCalls
from titan.api.steps import COMPENSATION_ENTRY, PLAIN_KEYS, STEP_ENTRY, WAIT_WORK, WENT_ON
from titan.ids import JobId
from titan.spec import editions
from titan.spec.call_marks import PICKLED

# Entries of a task's history.
CURRENT_ENTRY: Final = "edition 3"  # an attempt has checked the records, and has added its own
HELD_ENTRY: Final = "held"  # an attempt of 0.7.0 has refused them
REFUSED_ENTRY: Final = "refused"  # a later release has, which does not stop 0.7.0
_OLD_ENTRIES: Final = (
    *(HELD_ENTRY, REFUSED_ENTRY),
    *("effects ", "sought ", "agent ", "open ", "last ", "fork "),
)
_HANDLER_ENTRY: Final = "h " + STEP_ENTRY
_PLACE_ENTRY: Final = "place "
# The functions of the steps with which the old adapters began an agent run or a graph call.
_OLD_ADAPTERS: Final = (
    "titan.compat.",
    "titan.integrations.pydantic_ai.",
    "titan.integrations.langgraph.durable_graph._",
    "titan.integrations.langgraph.saver.",
    "titan.integrations.langgraph.unrecorded.",
)
_EFFECTS_MODULE: Final = b"titan.sdk.task.step_effects"
_PICKLE_HEAD_BYTES: Final = 512  # a pickle names its outermost class first

CAUSE: Final = "held: an earlier release has written records that this one cannot replay"


class Recorded(Protocol):
    """A step, as the state or a query has it."""

    @property
    def work(self) -> str:
        """The name of its function."""

    @property
    def value(self) -> bytes:
        """Its result, unless a blob holds that."""


def is_checked(history: Mapping[str, bytes]) -> bool:
    """Tell whether an attempt has accepted the records, and no later one has refused them."""
    is_refused = HELD_ENTRY in history or REFUSED_ENTRY in history
    return PLAIN_KEYS in history or (CURRENT_ENTRY in history and not is_refused)


def suits_previous_release(history: Mapping[str, bytes]) -> bool:
    """Tell whether a worker of 0.7.0 may try a task that is held."""
    return REFUSED_ENTRY in history and HELD_ENTRY not in history


def has_old_entries(history: Mapping[str, bytes]) -> bool:
    """Tell whether the history has an entry that today's rules cannot follow."""
    return PLAIN_KEYS not in history and any(key.startswith(_OLD_ENTRIES) for key in history)


def is_old_adapter(work: str) -> bool:
    """Tell by its function whether a step belongs to an agent whose steps have other keys today."""
    return work.startswith(_OLD_ADAPTERS)


def has_inferred_effects(value: bytes) -> bool:
    """Tell whether a step's record also holds files or memory that the step did not declare."""
    return value.startswith(PICKLED) and _EFFECTS_MODULE in value[:_PICKLE_HEAD_BYTES]


def has_old_steps(steps: Iterable[Recorded], *, history: Mapping[str, bytes], edition: int) -> bool:
    """Judge steps that are not `is_checked`, without their blobs. `edition` is that of the job."""
    work = [step for step in steps if step.work != WAIT_WORK]
    if any(is_old_adapter(step.work) or has_inferred_effects(step.value) for step in work):
        return True
    if not work or editions.is_current(edition):
        return False
    if not any(key.startswith(_PLACE_ENTRY) for key in history):
        return True  # They are from before 0.4.0, and may have other keys.
    # The old editions took a step in an error handler for a compensation by its name.
    declares = WENT_ON in history or any(key.startswith(COMPENSATION_ENTRY) for key in history)
    return not declares and any(key.startswith(_HANDLER_ENTRY) for key in history)


def first_reused_call(earlier: EarlierCalls) -> JobId | None:
    """Return a job that the task has to find again. Its edition is that of the task's program.

    The edition is part of a call's name, so today's code would not find an older one.
    """
    oldest = earlier.first_attempt if earlier.has_futures else 0
    calls = earlier.calls.items()
    return next((job for job, one in calls if one.attempt >= oldest and not one.runs_again), None)


def ways_out(run: str) -> str:
    """Say what ends the hold of a task in this run. `run` may be followed by options."""
    return (
        "let a worker of 0.7.0 finish it, unless it is of edition 1 or 2; or start over, which "
        f"repeats its steps and calls: `titan cancel {run}`, and then `titan rerun {run} --start-over`"
        ", with `--from JOB` if another job has failed"
    )
