"""Counts the work of one plan, so that the planner can stop before it delays the event loop.

The planner has no clock. A unit of work is one look at a lane, and the constants weigh other steps.
"""

from __future__ import annotations

from typing import Final

COMPARISONS_PER_UNIT: Final = 16  # of two amounts, in a scan of many lanes or workers
DECISION: Final = 5  # ranking a lane, or judging one job on one worker by its estimated duration


class Work:
    """The work of the current plan, shared by all parts of a planner."""

    __slots__ = ("done",)

    def __init__(self) -> None:
        self.done = 0
