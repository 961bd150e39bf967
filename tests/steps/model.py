"""Judges a ledger of effects by the manual: the rules of replay, "Errors" and "Cancellation".

Its rules note their violations, because a program could catch an exception.
"""

from __future__ import annotations

from tests.steps.programs import Part, walk


class Model:
    def __init__(self, parts: tuple[Part, ...]) -> None:
        self.parts = parts
        self.ledger: list[str] = []
        self.violations: list[str] = []
        self.discard()
        self.attempt_begins()

    def require(self, holds: object, rule: str) -> None:
        if not holds:
            self.violations.append(rule)
            self.ledger.append(f"VIOLATION: {rule}")

    def discard(self) -> None:
        """The next attempt inherits nothing."""
        self.values: dict[str, int] = {}
        self.recorded: set[str] = set()
        self.kept_errors: set[str] = set()
        self.undone: set[str] = set()  # the parts inside a block whose compensation has begun
        self.calls: set[str] = set()
        self.has_cleaned_up = False  # after a signal, so that it cannot go on
        self.diverges = False

    def attempt_begins(self) -> None:
        self.stop = ""  # what has ended the attempt for the cluster
        self.errors: set[str] = set()  # that no step has followed yet
        if not self.recorded:  # Only a task with steps is sure to keep its calls.
            self.calls.clear()

    def step_begins(self, name: str) -> int:
        self.ledger.append(name)
        part, _, role = name.partition(".")
        self.require(name not in self.recorded, "a recorded step does not run again")
        self.require(name not in self.kept_errors, "a retry gets an error that it has gone on from")
        self.require(not self.diverges, "code that does not replay runs no step")
        self.require(self.stop != "superseded", "a superseded attempt does not clean up")
        self.kept_errors |= self.errors
        if role in ("undo", "refund"):
            [block] = (one for one in walk(self.parts) if one.name == part)
            self.undone |= {one.name for one in walk(block.body)}
            self.has_cleaned_up |= bool(self.stop) and role == "undo"
        else:
            self.require(part not in self.undone, "no step relies on what has been undone")
            self.require(self.stop != "cancelled", "a cancelled job only cleans up")
        self.values[name] = len(self.ledger)
        return self.values[name]

    def step_returns(self, name: str, value: int) -> None:
        self.require(self.values.get(name) == value, "a step returns its latest result")

    def call_runs(self, name: str) -> None:
        self.ledger.append(name)
        self.require(name not in self.calls, "a replay keeps its completed calls")
        self.require(self.stop != "cancelled", "a cancelled job only cleans up")
        self.calls.add(name)

    def finally_runs(self) -> None:
        self.require(self.stop != "suspended", "suspension runs no cleanup")

    def attempt_raises(self, name: str) -> None:
        """The error of this step has ended the attempt."""
        if name.partition(".")[0] not in self.undone:
            self.kept_errors.discard(name)

    def require_released(self) -> None:
        rented = (name for name in self.recorded if name.startswith("rental"))
        owed = {name.replace(".do", ".undo") for name in rented}
        self.require(owed <= self.recorded, "compensations run and are recorded")

    def command_announces(self, count: int, *, discards: bool) -> None:
        expected = len(self.recorded) if discards else 0
        self.require(count == expected, "a command says how many steps will run again")
        if discards:
            self.discard()
