"""What each field of `JobSpec` and `Call` declares: whether it is an input, which fast paths tolerate it,
and whether old workers may ignore it. `fast_paths.py` derives the checks.

A rule applies only to a job that sets the field, that is, gives it another value than its default.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from titan.spec.model import JobSpec

Condition = Callable[["JobSpec"], bool]


class Fast(enum.Flag):
    """Each fast path skips steps of the general one, so it suits only jobs that need none of them."""

    LOOKAHEAD = enum.auto()  # assigned with its submission or its parent's end, without the planner
    PREFILL = enum.auto()  # queued on a busy worker, so it starts some time after its assignment
    LOCAL_RESULT = enum.auto()  # a transient result is not stored, and is recomputed when lost
    SHARED_PROCESS = enum.auto()  # a call reuses the process and folder of earlier calls
    STANDBY = enum.auto()  # prepared early, and spawned by the warden when another job ends
    WARM_PYTHON = enum.auto()  # a script, or a task that waits, is forked from a warm Python
    CARRIED_RESULT = enum.auto()  # a worker sends small files with the result, not before it


NONE: Final = Fast(0)
ALL: Final = ~NONE


class FieldRule:
    """Declared as `IsInput` or `NoInput` in the field's `Annotated`.

    `also`: further paths, which tolerate the field in the jobs that meet a condition.
    `old_workers`: whether a worker of an earlier release may run the job. None: if it knows the field.
    """

    def __init__(
        self,
        tolerated_by: Fast = NONE,
        *,
        also: Mapping[Fast, Condition] | None = None,
        old_workers: bool | Condition | None = None,
    ) -> None:
        self.tolerated_by, self.also, self.old_workers = tolerated_by, also or {}, old_workers


class IsInput(FieldRule):
    """The field can change the job's result, so a new value invalidates caches and checkpoints."""


class NoInput(FieldRule):
    """The field cannot change the job's result, or `fsm/inputs/identity.py` counts it in another form."""
