"""Shows the steps of a job: as a tree with time and cost, or as an agent's conversation."""

from __future__ import annotations

import shutil
import sys
import textwrap
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from titan.api.attempts import begun, ended_attempts
from titan.api.jobs import JobView
from titan.api.steps import StepMessage, StepView
from titan.cli import output
from titan.cli.text import Styled

_LABELS: Final = {
    "user": Styled("user", "bold"),
    "assistant": Styled("assistant", "bold cyan"),
    "tool_call": Styled("calls", "cyan"),
    "tool_result": Styled("tool", "dim"),
    "request": Styled("asks", "bold yellow"),
    "approved": Styled("decision", "bold green"),
    "denied": Styled("decision", "bold red"),
}
_MARGIN: Final = 11


def attempt_numbers(job: JobView) -> dict[int, int]:
    """Return the numbers of the job's retained attempts by their IDs."""
    ended = {int(job.history[at].attempt): number for number, at in ended_attempts(job).items()}
    return ended | {job.live: begun(job)}


def cost_words(units: Mapping[str, int]) -> str:
    """Format spent units, with `microusd` in dollars."""
    return ", ".join(
        _dollars(amount) if unit == "microusd" else f"{amount:,} {unit}"
        for unit, amount in units.items()
    )


def _dollars(microusd: int) -> str:
    whole, fraction = divmod(abs(microusd), 1_000_000)
    digits = f"{fraction:06}".rstrip("0").ljust(2, "0")
    return f"{'-' if microusd < 0 else ''}${whole:,}.{digits}"


def say_conversation(steps: Sequence[StepView], *, numbers: Mapping[int, int]) -> None:
    """Print the messages and the job's own steps, in the order in which they were recorded."""
    total, attempt = Counter[str](), 0
    has_retries = any(step.is_replayed for step in steps)
    for step in steps:
        total.update(step.units)
        if not (step.messages or step.units) and step.work.startswith("titan."):
            continue  # It is the bookkeeping of an adapter or a wait.
        if has_retries and step.attempt != attempt:
            attempt = step.attempt
            title = f"attempt {numbers[attempt]}" if attempt in numbers else "an earlier attempt"
            output.say(Styled(f"-- {title}{', replayed' if step.is_replayed else ''}", "dim"))
        for message in step.messages or [StepMessage("step", step.result, step.name)]:
            _say_block(_LABELS.get(message.role, Styled(message.role, "dim")), _text_of(message))
        if step.units:
            output.say(" " * _MARGIN, Styled(cost_words(step.units), "dim"))
    if total:
        _say_block(Styled("total", "bold"), cost_words(total))


def _text_of(message: StepMessage) -> str:
    match message.role:
        case "tool_call":
            return f"{message.name}({message.text})"
        case "tool_result" | "step":
            return ": ".join(filter(None, (message.name, message.text)))
        case "request":
            return f"{message.text} at gate {message.name}"
        case "approved" | "denied":
            return f"{message.name}: {message.text}"
    return message.text


def _say_block(label: Styled, text: str) -> None:
    """Indent every line, so that a model's text cannot pass for another message."""
    lines = text.split("\n")
    if sys.stdout.isatty():
        width = max(_MARGIN, shutil.get_terminal_size().columns - _MARGIN)
        lines = [part for line in lines for part in textwrap.wrap(line, width) or [""]]
    output.say(label, " " * (_MARGIN - len(label.text)), f"\n{' ' * _MARGIN}".join(lines))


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
                    cost_words(spent[step.key]) or "-",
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
