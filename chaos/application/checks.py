"""Compares what Titan says about the shop's calls with the ledger and the driver's own counts."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from chaos.application.ledger import Entry
from chaos.checkers.violation import Violation

SECRETS = {"payments": "PAYMENT_KEY", "mail": "MAIL_KEY"}  # by the module whose tasks declare it


@dataclass
class Call:
    """A call that the driver asks the shop for. `task` is its module and function."""

    task: str
    key: str
    inputs: Sequence[Call] = ()
    options: dict[str, Any] = field(default_factory=dict)
    id: str = ""  # once the shop has acknowledged it
    state: str = ""  # of its run, once that has ended
    result: int | None = None
    is_cancelled: bool = False  # by the operator
    may_fail: bool = False  # for a reason that the ledger cannot see, such as a shipped bug
    may_repeat_steps: bool = False  # a command has announced it

    @property
    def name(self) -> str:
        return self.task.partition(".")[2]

    @property
    def run(self) -> str:
        return self.id.partition(".")[0]


def check_calls(calls: Iterable[Call], entries: Iterable[Entry]) -> Iterator[Violation]:
    by_key = defaultdict(list)
    for entry in entries:
        by_key[entry.key].append(entry)
    for call in calls:
        own = by_key[call.key]
        for check, find in (("outcome", _outcome), ("steps", _steps), ("secrets", _secrets)):
            if problem := find(call, own):
                yield Violation(check, f"{call.task} {call.id} {problem}", tuple(map(str, own)))


def _outcome(call: Call, entries: list[Entry]) -> str:
    if call.state == "COMPLETED":
        entry = next((one for one in entries if one.receipt and one.receipt == call.result), None)
        if entry is None or entry.task != call.task:
            return f"returned {call.result}, which is none of its receipts"
        if entry.inputs != [one.result for one in call.inputs]:
            return "did not get the results of its inputs"
        return ""
    if not call.state:
        return "has not ended"
    if any(one.state != "COMPLETED" for one in call.inputs):
        return "ran without its inputs" if entries else ""
    if call.state == "CANCELLED":
        return "" if call.is_cancelled else "was cancelled by nobody"
    was_refused = bool(entries) and not entries[-1].receipt
    return "" if was_refused or call.may_fail else f"is {call.state} without a refusal"


def _steps(call: Call, entries: list[Entry]) -> str:
    """A step is certain to be recorded once the next one has begun."""
    for entry in () if call.may_repeat_steps else entries:
        if any(one.attempt < entry.attempt and one.step > entry.step > 0 for one in entries):
            return f"ran its recorded step {entry.step} again"
    return ""


def _secrets(call: Call, entries: list[Entry]) -> str:
    declared = {name for module, name in SECRETS.items() if call.task.startswith(f"{module}.")}
    wrong = [sorted(one.secrets) for one in entries if set(one.secrets) != declared]
    return f"had the secrets {wrong[0]}" if wrong else ""


def check_counts(calls: Iterable[Call], shown: Counter[tuple[str, str]]) -> Iterator[Violation]:
    """`shown` counts Titan's runs by name and state."""
    own = Counter((call.name, call.state) for call in calls)
    for key in sorted(own.keys() | shown.keys()):
        if own[key] != shown[key]:
            yield Violation("counts", f"Titan shows {shown[key]} of {key}, not {own[key]}")
