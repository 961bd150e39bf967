"""Which errors a retry meets again, and what `undoes` means for that.

An error that a task has caught and followed with a step or call is part of its path, so a replay gets it
again. That holds even if the attempt ends by raising that error, because the step may have been a refund.
Only if all of them are *harmless* does the retry run the failed step again. A step declares that with
`undoes=[]`, and a call with `after=[]`.

A *compensation* is a step that declares that it undoes others. Those never run again, so a retry that got
past the error would rely on effects that no longer exist. Once a compensation has begun, every error before
it is therefore kept, and a replay must reach it before it does anything new. The steps around a
compensation count as compensations too, because a replay may not get inside them.
Only the errors of unrelated asyncio tasks are still retried: see `_unrelated_mishaps`.

A signal that has led to a compensation does not come again. The retry gets `TaskCancelled` in its place.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from titan.api.steps import COMPENSATION_ENTRY, STEP_ENTRY, STOP_ENTRY
from titan.calls import exceptions
from titan.errors import TaskCancelled
from titan.sdk.task.branches import Branch, current_branch

if TYPE_CHECKING:
    from titan.sdk.task.steps import Doing

ERROR: Final = "e "  # in the history, before the key of a failed step


class _Compensation(NamedTuple):
    name: str
    scope: str  # see `Doing`
    is_sequential: bool


class _Mishap(NamedTuple):
    entry: str
    error: BaseException
    steps_before: int
    begun: int  # the same count, with nested steps
    branch: Branch | None


class _Follower(NamedTuple):
    """A step or call that is not harmless, and has begun after a mishap."""

    begun: int
    name: str
    key: str
    handled: BaseException | None
    is_sequential: bool
    branch: Branch | None

    def follows(self, mishap: _Mishap) -> bool:
        """A step that only runs beside the failed one knows nothing of its error."""
        handled = error_chain(self.handled, with_context=True) if self.handled else ()
        is_same_line = self.is_sequential or (self.branch and self.branch is mishap.branch)
        return self.begun > mishap.begun and bool(
            is_same_line or any(error is mishap.error for error in handled)
        )


class RetriedErrors:
    """The errors and compensations of one attempt. Its `History` calls it under its lock."""

    def __init__(self) -> None:
        self._owed: dict[str, _Compensation] = {}  # begun by earlier attempts, and not yet reached
        self._mishaps: list[_Mishap] = []  # that no compensation keeps
        self._begun = 0  # how many steps this attempt has reached
        self._scopes = {""}  # those that this attempt has entered
        self._steps: list[str] = []  # the entries of those that this attempt has reached
        self._standing: dict[str, set[str]] = {}  # by name, the keys of those that have not failed
        self._handlers: list[str] = []  # the entries of those that began while an error was handled
        self._followers: list[_Follower] = []
        self._kept: list[BaseException] = []  # the errors that compensations keep

    def owe(self, key: str, entry: bytes) -> None:
        """Note a compensation from the history of earlier attempts."""
        self._owed[key] = msgspec.msgpack.decode(entry, type=_Compensation)

    @property
    def has_mishaps(self) -> bool:
        """Whether the attempt has had an error that a retry could still get past."""
        return bool(self._mishaps)

    def begin_step(
        self, doing: Doing, name: str, *, is_known: bool, mishaps: Iterable[str]
    ) -> dict[str, bytes]:
        """Note a step that the attempt has reached. For a new compensation, return its entries.

        `mishaps` are the entries of those that no effect has followed yet.
        """
        entries = {}
        self._scopes.add(doing.scope)
        was_owed = self._owed.pop(doing.key, None) is not None
        if was_owed or self._is_compensation(doing.undoes):
            doing.is_harmless = False
            if not (was_owed or is_known) and (replaced := self._unfinished(doing, name)):
                del self._owed[replaced]
                entries[COMPENSATION_ENTRY + replaced] = b""
            self._kept += [mishap.error for mishap in self._mishaps]
            self._mishaps = self._unrelated_mishaps(doing)
            for step in () if was_owed or is_known else doing.lineage():
                begun = _Compensation(name, step.scope, step.is_sequential)
                entries[COMPENSATION_ENTRY + step.key] = msgspec.msgpack.encode(begun)
                if isinstance(doing.handled, SystemExit | KeyboardInterrupt | TaskCancelled):
                    entries[STOP_ENTRY + step.key] = b""
        elif doing.handled is not None:  # without this step, they would be forgotten
            for entry in mishaps:
                self.note_mishap(entry, doing.handled)
        if doing.place:
            self._steps.append(STEP_ENTRY + doing.key)
            if doing.handled is not None:
                self._handlers.append(STEP_ENTRY + doing.key)
        self._begun += 1
        if self._mishaps and not any(step.is_harmless for step in doing.lineage()):
            where = doing.handled, doing.is_sequential, doing.branch
            self._followers.append(_Follower(self._begun, doing.name, doing.key, *where))
        if doing.branch is not None:
            doing.branch.began.setdefault(doing.name, self._begun)
            doing.branch.keys.add(doing.key)
        self._standing.setdefault(doing.name, set())
        return entries

    def _unfinished(self, doing: Doing, name: str) -> str:
        """Return the key under which this compensation had begun, if it has other arguments by now."""
        same, recorded = _Compensation(name, doing.scope, True), doing._shared.recorded_steps
        keys = (key for key, owed in self._owed.items() if owed == same and key not in recorded)
        return next(keys, "") if doing.is_sequential else ""

    def begin_call(self, *, is_sequential: bool, mishaps: Iterable[str]) -> None:
        """Note a call that is not harmless. It follows errors as a step does, and always stands."""
        if (handled := sys.exception()) is not None:
            for entry in mishaps:
                self.note_mishap(entry, handled)
        if self._mishaps:
            self._begun += 1
            self._standing[""] = {""}
            where = handled, is_sequential, current_branch()
            self._followers.append(_Follower(self._begun, "", "", *where))

    def note_standing(self, doing: Doing) -> None:
        """The step runs or has a result, so there is something to undo unless it fails."""
        self._standing[doing.name].add(doing.key)

    def _is_compensation(self, undoes: Collection[str]) -> bool:
        """A step that has only failed needs no undoing. An unknown name counts, as it may be mistyped."""
        return any(self._standing.get(name, True) for name in undoes)

    def _unrelated_mishaps(self, doing: Doing) -> list[_Mishap]:
        """Return the errors that neither led to this compensation nor rely on what it undoes.

        That is known only if an asyncio task handles its own error by undoing its own steps.
        """
        own, names = doing.branch, doing.undoes
        if own is None or own.error is None or own.error is not doing.handled or not names:
            return []
        if doing.is_sequential or any(
            own.keys.isdisjoint(self._standing.get(name, ())) for name in names
        ):
            return []
        of_tasks = [
            (mishap, mishap.branch)
            for mishap in self._mishaps
            if mishap.branch is not None and not mishap.branch.is_within(own)
        ]
        unrelated = {
            id(mishap.error)
            for mishap, branch in of_tasks
            if all(name in branch.began or mishap.begun < own.began[name] for name in names)
        } - set(map(id, error_chain(own.error, with_context=True)))
        # The same error may also have failed the enclosing steps.
        return [mishap for mishap, _ in of_tasks if id(mishap.error) in unrelated]

    def owed_in(self, scope: str, *, only_sequential: bool) -> str | None:
        """Return the name of a compensation of this scope that the attempt has yet to reach."""
        for owed in self._owed.values():
            if owed.scope == scope and (owed.is_sequential or not only_sequential):
                return owed.name
        return None

    def note_failure(self, doing: Doing, error: Exception) -> None:
        """Remember which step has raised the error."""
        self._standing.get(doing.name, set()).discard(doing.key)
        self.note_mishap(ERROR + doing.key, error, doing.branch)

    def note_mishap(self, entry: str, error: BaseException, branch: Branch | None = None) -> None:
        """Remember which entry of the history stands for the error."""
        self._mishaps.append(_Mishap(entry, error, len(self._steps), self._begun, branch))
        if branch is not None:
            branch.error = error

    def retried_after(self, last: BaseException) -> tuple[list[str], list[str]]:
        """Return the entries of the mishaps that a retry gets past, and of the steps it may leave out.

        `last` is the error that ends this attempt.
        """
        if any(owed.scope in self._scopes for owed in self._owed.values()):
            return [], []
        mishaps = self._raised(last)
        followed = {id(mishap.error) for mishap in mishaps if self._is_followed(mishap)}
        retried = [mishap for mishap in mishaps if id(mishap.error) not in followed]
        failed = {STEP_ENTRY + mishap.entry.removeprefix(ERROR) for mishap in retried}
        optional = self._steps[retried[0].steps_before :] if retried and not followed else []
        optional += [entry for entry in self._handlers if entry in failed]
        return [mishap.entry for mishap in retried], optional

    def keeps(self, last: BaseException) -> bool:
        """Tell whether a retry meets this error again, which has ended the attempt."""
        return any(error is last for error in self._kept) or any(
            map(self._is_followed, self._raised(last))
        )

    def _raised(self, last: BaseException) -> list[_Mishap]:
        """An error that is only the context of the last one was handled, perhaps by a fallback."""
        raised = {id(error) for error in error_chain(last, with_context=False)}
        return [mishap for mishap in self._mishaps if id(mishap.error) in raised]

    def _is_followed(self, mishap: _Mishap) -> bool:
        return any(
            step.key in self._standing[step.name] and step.follows(mishap)
            for step in reversed(self._followers)
        )


def restored(data: bytes) -> BaseException | None:
    """Only if it is of the class that it was, which decides what catches it."""
    raised = exceptions.read_error(data)
    if raised is None or (error := exceptions.restore(raised, unpickles=True, modules={})) is None:
        return None
    names = (one.__qualname__ for one in type(error).__mro__)
    if raised.cause:
        setattr(error, "__context__" if raised.is_context else "__cause__", restored(raised.cause))
    return error if raised.classes[0][1] in names else None


def error_chain(error: BaseException, *, with_context: bool) -> list[BaseException]:
    """Return the error, followed by its causes and the members of its groups."""
    found, seen = [error], {id(error)}
    for link in found:
        group = link.exceptions if isinstance(link, BaseExceptionGroup) else ()
        for cause in (link.__cause__, link.__context__ if with_context else None, *group):
            if cause is not None and id(cause) not in seen:
                seen.add(id(cause))
                found.append(cause)
    return found
