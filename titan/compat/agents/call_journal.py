"""The changes that the calls of one agent run make to shared objects, recorded with their results.

The objects are compared whenever a call begins or ends. Nobody can tell which of the calls that were
running has made a change, so each of them records it. A retry must then replay all of them or none:
otherwise the change could be made twice, and the replay fails.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
import uuid
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from titan.compat.agents import keep_released_name
from titan.compat.agents.harmless import drop_clients
from titan.compat.agents.left_work import Left
from titan.compat.agents.object_changes import View, apply
from titan.compat.steps import adapters
from titan.errors import Conflict

keep_released_name(globals())

_CALL: Final[ContextVar[Call | None]] = ContextVar("the call that this code is in", default=None)
_OPEN: Final[list[Journal]] = []
_LOCK: Final = threading.RLock()  # agents can run in several threads
_HINT: Final = (
    "let such tools run alone with sequential=True, give concurrent agent runs their own deps, keep"
    " databases in files, and leave caches out with __getstate__; then start a new run"
)
_HINT_FOR_OBJECTS: Final = (
    "make the same deps in every attempt, and let tools change only plain data"
)


class Change(NamedTuple):
    """Recorded steps refer to this class by name."""

    id: str
    number: int  # of earlier changes in its journal
    calls: tuple[str, ...]  # that were running
    data: bytes
    subject: str = ""  # its first object, for messages


class Outcome:
    """What a step records of a call that did more than return. Recorded steps refer to it by name."""

    _fields = ("result",)  # what its preview shows
    has_cancelled = False  # its agent run
    is_interrupted = False  # by that, so it has no result
    cause = b""  # of the error that it has raised
    loss = ""  # see `Call`
    outside: Outcome | None = None  # its changes to other variables than `deps`
    left: Left | None = None  # work that was still running
    files: tuple[Any, ...] = ()
    events: bytes | None = b""  # that it has emitted; None if they cannot be emitted again

    def __init__(self, result: object) -> None:
        self.result = result
        self.data = b""  # the result, which may refer to the objects
        self.has_raised = False
        self.changes: list[Change] = []
        self.number = 0  # of changes in the journal when the call ended
        self.usage: Any = None
        self.obstacle = ""  # why it cannot be replayed

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"result": None}


@dataclass(eq=False)
class Call:
    """A call that is running."""

    journal: Journal
    key: str
    around: Call | None
    changes: list[Change] = field(default_factory=list)
    had_company: bool = False
    obstacle: str = ""
    loss: str = ""  # a change that no replay can make

    def shares(self, owner: object) -> bool:
        """Whether a concurrent call or agent run may have changed the object."""
        is_watched = self.journal.watches(owner) or callable(owner)
        return (self.had_company and is_watched) or self.journal._is_shared(owner)


def current_call() -> Call | None:
    """The innermost call that this code is part of."""
    return _CALL.get()


class Journal:
    """Watches what `look()` shows. Calls must begin or be replayed while they hold `turn`.

    `others` are the open journals of its kind, and `subject` is what messages call its objects.
    """

    def __init__(
        self,
        look: Callable[[], View],
        *,
        others: list[Journal] = _OPEN,
        subject: str = "deps",
        drops_clients: bool = False,
    ) -> None:
        self.turn = asyncio.Lock()
        self._look, self._others, self._subject = look, others, subject
        self._drops_clients = drops_clients
        call = _CALL.get()
        while call is not None and call.journal._others is not others:
            call = call.around
        self._above: list[Call] = [call, *call.journal._above] if call else []
        self._view = self._look()
        self._views: dict[int, View] = {}  # by the number of changes before them
        self._ids: list[str] = []
        self._running: list[Call] = []
        self._begun: dict[str, set[str]] = {}  # the replayed changes of each call
        self._owed: dict[str, dict[str, str]] = {}  # those that it must have, with their subjects
        self._shared: set[int] = set()  # objects that other agent runs can change meanwhile

    @contextlib.contextmanager
    def opened(self) -> Iterator[None]:
        """For as long as its calls can run."""
        with _LOCK:
            for other in self._others:
                if all(call.journal is not other for call in self._above):
                    both = {id_ for id_, _ in self._view.nodes.keys() & other._view.nodes.keys()}
                    self._shared |= both
                    other._shared |= both
            self._others.append(self)
        try:
            yield
        finally:
            with _LOCK:
                self._others.remove(self)

    def has_changes(self) -> bool:
        """Whether its calls have made any, including those that still run."""
        if self._running:
            self.look()
        return bool(self._ids)

    def next_round(self) -> None:
        """No earlier call can overlap with a later one."""
        self._views.clear()

    def look(self) -> None:
        """It has been given other objects."""
        with _LOCK:
            self._compare()

    def watches(self, value: object) -> bool:
        """Whether it is one of its objects."""
        return id(value) in self._view.paths

    def begin(self, key: str, *, name: str) -> None:
        """Raises `Conflict` if `running` would, which then does not."""
        with _LOCK:
            self._begin(key, [], name=name)

    @contextlib.contextmanager
    def running(self, key: str, *, name: str, has_begun: bool = False) -> Iterator[Call]:
        """For a call that has no record. `has_begun`: `begin` has just compared the objects."""
        call = Call(self, key, _CALL.get())
        with _LOCK:
            if not has_begun:
                self._begin(key, [], name=name)
            self._running.append(call)
            for one in self._running:
                one.had_company |= len(self._running) > 1
        token = _CALL.set(call)
        try:
            yield call
        finally:
            _CALL.reset(token)
            with _LOCK:
                self._compare()
                self._running.remove(call)

    def outcome(self, call: Call, result: object) -> tuple[Outcome, bool]:
        """Of a call that has just ended, and whether its result alone would say the same."""
        made = Outcome(result)
        made.changes, made.number = call.changes, len(self._ids)
        made.data, is_linked = self._dump(self._view, result, [call], what="its result")
        made.obstacle, made.loss = call.obstacle, call.loss
        return made, not (call.changes or call.obstacle or is_linked)

    def replay(self, key: str, recorded: object, *, name: str) -> Any:
        """Makes the recorded changes and returns the result. Raises `Conflict` if it cannot."""
        with _LOCK:
            if not isinstance(recorded, Outcome):
                self._begin(key, [], name=name)
                return recorded
            if recorded.obstacle:
                why, _, hint = recorded.obstacle.partition("; ")
                raise refusal(name, why, hint=f"{hint}; then start a new run" if hint else _HINT)
            self._begin(key, recorded.changes, name=name)
            try:
                for change in recorded.changes:
                    if change.id not in self._ids:
                        self._apply(change, name=name)
                if recorded.loss:
                    raise refusal(name, recorded.loss)
                return self._views.get(recorded.number, self._view).load(recorded.data)
            except Conflict:
                raise
            except Exception as error:
                why = f"its changes cannot be made again ({error!r})"
                raise refusal(name, why, hint=_HINT_FOR_OBJECTS) from error

    def _begin(self, key: str, changes: list[Change], *, name: str) -> None:
        self._compare()
        self._begun[key] = {change.id for change in changes}
        for id_, subject in self._owed.pop(key, {}).items():
            if id_ not in self._begun[key]:
                raise _overlap(name, subject)

    def _apply(self, change: Change, *, name: str) -> None:
        for key in change.calls:
            if key not in self._begun:
                self._owed.setdefault(key, {})[change.id] = change.subject or self._subject
            elif change.id not in self._begun[key]:
                raise _overlap(name, change.subject or self._subject)
        if change.number != len(self._ids):
            raise refusal(name, "the calls before it have made other changes than before")
        apply(self._view.load(change.data))
        self._ids.append(change.id)
        self._view = self._views[len(self._ids)] = self._look()

    def _compare(self) -> None:
        """What changes between calls is the work of code that a retry runs again."""
        before, self._view = self._view, self._look()
        found = before.changes(self._view) if self._running else []
        if self._drops_clients:
            drop_clients(before, found)
        if found:
            if any(self._is_shared(owner) for owner, _, _ in found):
                for call in self._running:
                    call.obstacle = f"{self._subject} changed while another agent run had access"
            if hidden := [
                self._name(before, owner) for owner, kind, _ in found if kind == "hidden"
            ]:
                found[:] = [one for one in found if one[1] != "hidden"]
                for call in self._running:
                    call.loss = f"it may have changed {hidden[0]}, which was only in memory"
            names = ", ".join(sorted({self._name(before, one[0]) for one in found[:3]}))
            data, _ = self._dump(before, found, self._running, what=f"its change to {names}")
            keys = tuple(call.key for call in self._running)
            subject = before.short_name(found[0][0]) if found and len(keys) > 1 else ""
            change = Change(uuid.uuid4().hex, len(self._ids), keys, data, subject)
            self._ids.append(change.id)
            for call in self._running:
                call.changes.append(change)
        self._views[len(self._ids)] = self._view

    def _name(self, view: View, owner: object) -> str:
        return f"deps{view.name(owner)}" if self._subject == "deps" else view.short_name(owner)

    def _is_shared(self, owner: object) -> bool:
        return id(owner) in self._shared or any(
            call.had_company and id(owner) in call.journal._view.paths for call in self._above
        )

    @staticmethod
    def _dump(view: View, value: object, calls: list[Call], *, what: str) -> tuple[bytes, bool]:
        """Never fails: most jobs need no retry."""
        try:
            data, is_linked = view.dump(value)
        except Exception as error:  # each class refuses in its own way
            obstacle = f"{what} cannot be pickled ({type(error).__name__})"
        else:
            if not adapters.holds_secret(data):
                return data, is_linked
            obstacle = f"{what} holds a secret"
        for call in calls:
            call.obstacle = obstacle
        return b"", False


def _overlap(name: str, subject: str) -> Conflict:
    return refusal(name, f"{subject} changed while several tools ran, and not all of them finished")


def refusal(name: str, why: str, *, hint: str = _HINT) -> Conflict:
    """The error of a step that cannot be replayed."""
    return Conflict(
        f"step {name!r} cannot be replayed: {why}", hint=hint, reason="step_not_replayable"
    )
