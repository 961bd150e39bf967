"""How the steps of a job are shown: as a tree, with time and what was spent."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from titan.api.steps import StepView
from titan.cli import output


def say_steps(steps: Sequence[StepView], *, numbers: Mapping[int, int]) -> None:
    """The table, if there are any. `numbers`: which of the job's attempts each id is."""
    if steps:
        spent = _spent(steps)
        output.print_table(
            ("step", "took", "spent", "#attempt"),
            [
                (
                    "  " * depth + step.name,
                    output.took(1, 1 + step.duration_ms),
                    ", ".join(f"{amount:,} {unit}" for unit, amount in spent[step.key].items())
                    or "-",
                    str(numbers.get(step.attempt, "-")),
                )
                for depth, step in as_tree(steps)
            ],
            empty="",
        )


def _spent(steps: Sequence[StepView]) -> dict[str, Counter[str]]:
    """By each step and those inside of it."""
    spent = {step.key: Counter(step.units) for step in steps}
    for depth, step in reversed(list(as_tree(steps))):
        if depth:
            spent[step.above].update(spent[step.key])
    return spent


def as_tree(steps: Sequence[StepView]) -> Iterator[tuple[int, StepView]]:
    """Each step with its depth, before those inside of it; otherwise as they began."""
    known = {step.key for step in steps}
    inside: dict[str, list[StepView]] = {}
    for step in sorted(steps, key=lambda one: one.ended_ms - one.duration_ms):
        inside.setdefault(step.above if step.above in known else "", []).append(step)
    waiting = [(0, step) for step in reversed(inside.get("", []))]
    while waiting:
        depth, step = waiting.pop()
        yield depth, step
        waiting += [(depth + 1, one) for one in reversed(inside.get(step.key, []))]
