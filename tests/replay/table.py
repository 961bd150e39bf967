"""The table of work that runs again: who does what, and what happens then.

To add a row, name it here, write its function in `project/program.py`, and say in `model.py` what it
consists of. A new event also needs a branch in `stage.py`.
"""

from __future__ import annotations

import itertools
import random
import re
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

WHO = ("script", "task", "detached", "endpoint", "method", "service")
# Each form of an action appears alone. In a pair, and for an event, the seed chooses the form.
ACTIONS = {
    "step": (
        "plain",
        "global",
        "namesake",
        "secret",
        "dict",
        "nested",
        "keyed",
        "threads",
        "asyncio",
    ),
    "call": ("plain", "dict", "after_direct", "with_step"),
    "detached": ("awaited", "forgotten"),
    "object": ("add",),
    "wait": ("approval", "sleep", "first", "as_completed", "standard", "callback"),
    "signal": ("read",),
    "checkpoint": ("train",),
}
EVENTS = {
    "retry": ("raise", "exit"),
    "suspension": ("signal", "approval"),
    "lost_worker": ("kill",),
    "repair": ("repair", "rerun", "retry", "start_over"),
    "new_code": ("repair", "rerun"),
    "new_secret": ("repair",),
    "another_python": ("upgrade",),
}
# A refusal ends its program, so in a pair these would hide the other action and the event.
ONLY_ALONE = ("step:threads", "step:asyncio", "wait:standard", "wait:callback")
LEFT_OUT = {
    r"^service/.*/suspension": "A service is never suspended.",
    r"^method/.*/suspension": "A method keeps its object, so it is never suspended.",
    r"^method/.*checkpoint": "A checkpoint needs `isolated`, which an object cannot have.",
}


class Cell(NamedTuple):
    who: str
    actions: tuple[str, ...]  # each as `kind:form`
    then: str  # as `event:form`

    @property
    def event(self) -> str:
        return self.then.partition(":")[0]

    def __str__(self) -> str:
        return f"{self.who}/{'+'.join(self.actions)}/{self.then}"


def _forms(kind: str) -> list[str]:
    return [f"{kind}:{form}" for form in ACTIONS[kind]]


def _all_cells(seed: int) -> Iterator[Cell]:
    for who, event in itertools.product(WHO, EVENTS):
        rows = [(form,) for kind in ACTIONS for form in _forms(kind)]
        for kinds in itertools.combinations_with_replacement(ACTIONS, 2):
            # Each cell has its own generator, so that a new row changes no other.
            draw = random.Random(f"{seed} {who} {kinds} {event}")
            choices = ([one for one in _forms(kind) if one not in ONLY_ALONE] for kind in kinds)
            rows.append(tuple(draw.sample([draw.choice(forms) for forms in choices], 2)))
        for actions in rows:
            form = random.Random(f"{seed} {who} {actions} {event}").choice(EVENTS[event])
            yield Cell(who, actions, f"{event}:{form}")


def table(seed: int, *, only: str = "") -> tuple[list[Cell], Counter[str]]:
    """The cells whose names match `only`, and how many were left out for each reason."""
    cells, left_out = [], Counter()
    for cell in _all_cells(seed):
        if not re.search(only, str(cell)):
            continue
        if reason := next((why for at, why in LEFT_OUT.items() if re.search(at, str(cell))), ""):
            left_out[reason] += 1
        else:
            cells.append(cell)
    return cells, left_out


def sample(cells: list[Cell], size: int, *, seed: int) -> list[Cell]:
    """Choose the cells one by one, each for the most combinations of two parts that are still missing."""

    def combinations(cell: Cell) -> set[tuple[str, ...]]:
        return set(itertools.combinations((cell.who, *cell.actions, cell.event), 2))

    left = {cell: combinations(cell) for cell in random.Random(seed).sample(cells, len(cells))}
    chosen, covered = [], set()
    while left and len(chosen) < size:
        # The share, since pairs would always win by the number.
        best = max(left, key=lambda cell: len(left[cell] - covered) / len(left[cell]))
        covered |= left.pop(best)
        chosen.append(best)
    return chosen
