"""Which errors a retry meets again in edition 3, and what `undoes` means for that.

An error that a task has caught and followed with a step is part of its path, so a replay gets it again.
If the attempt ends by raising that error, the steps in between have only reported it or tidied up, and the
retry runs the failed step again.

A *compensation* is a step that declares that it undoes others. Those never run again, so a retry that got
past the error would rely on effects that no longer exist. Once a compensation has begun, every error before
it is therefore kept, and a replay must reach it before it does anything new. The steps around a
compensation count as compensations too, because a replay may not get inside them.
Only the errors of unrelated asyncio tasks are still retried: see `_unrelated_mishaps`.

A signal that has led to a compensation does not come again. The retry gets `TaskCancelled` in its place.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from titan.api.calls import EarlierCalls
from titan.api.steps import COMPENSATION_ENTRY, HISTORY_FULL, STEP_ENTRY, STOP_ENTRY, WENT_ON
from titan.common.user_log import warn
from titan.errors import TaskCancelled
from titan.sdk.task.history import _ERROR, _HANDLING, _MISHAPS, History, error_chain
from titan.sdk.task.turns import CANCELLED

if TYPE_CHECKING:
    from titan.sdk.task.branches import Branch
    from titan.sdk.task.steps import Doing

_RAISED: Final = b"r"  # in a `_HANDLING` entry: the attempt then failed with that error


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


class ContractHistory(History):
    """The history of one attempt. Thread-safe."""

    def __init__(self) -> None:
        super().__init__()
        self._owed: dict[str, _Compensation] = {}  # begun by earlier attempts, and not yet reached
        self._optional: dict[str, str] = {}  # recorded steps that this attempt may leave out
        self._mishaps: list[_Mishap] = []  # that no compensation keeps
        self._begun = 0  # how many steps this attempt has reached
        self._scopes = {""}  # those that this attempt has entered
        self._steps: list[str] = []  # the entries of those that this attempt has reached
        self._standing: dict[str, set[str]] = {}  # by name, the keys of those that have not failed
        self._handlers: list[
            tuple[str, BaseException]
        ] = []  # steps, with the error that they handle
        self._went_on = self._has_checkpoint = False

    def _apply_edition(self, earlier: EarlierCalls) -> None:
        self._has_checkpoint = earlier.has_checkpoint
        if HISTORY_FULL in self.recorded:  # a compensation may be missing
            self._left = "its history was too long to record"
        for entry, value in self.recorded.items():
            if entry.startswith(COMPENSATION_ENTRY) and not earlier.has_checkpoint:
                owed = msgspec.msgpack.decode(value, type=_Compensation)
                self._owed[entry.removeprefix(COMPENSATION_ENTRY)] = owed
            is_direct_call = entry.endswith("()")  # of a task, which cannot declare anything
            handling = self.recorded.get(_HANDLING + entry)
            is_optional = handling == _RAISED if self.checks_replay else handling is not None
            if entry in self._unreached and is_optional and not is_direct_call:
                self._optional[entry] = self._unreached.pop(entry)
                self._unreached_main.pop(entry, None)

    def note_step(self, doing: Doing, name: str, *, is_known: bool) -> None:
        """Also record a compensation before it begins, and refuse a step that overtakes one."""
        with self._lock:
            self._scopes.add(doing.scope)
            was_owed = self._owed.pop(doing.key, None) is not None
            if was_owed or self._is_compensation(doing.undoes):
                self._mishaps = self._unrelated_mishaps(doing)
                for step in () if was_owed or is_known else doing.lineage():
                    begun = _Compensation(name, step.scope, step.is_sequential)
                    self.observe(COMPENSATION_ENTRY + step.key, msgspec.msgpack.encode(begun))
                    if isinstance(doing.handled, SystemExit | KeyboardInterrupt | TaskCancelled):
                        self.observe(STOP_ENTRY + step.key)
            elif doing.handled is not None:  # without this step, they would be forgotten
                for entry in self._seen:
                    if entry.startswith(_MISHAPS):
                        self._note_mishap(entry, doing.handled)
            if doing.place:
                self._note_on_path(doing, name, is_known=is_known)
            self._begun += 1
            if doing.branch is not None:
                doing.branch.began.setdefault(doing.name, self._begun)
                doing.branch.keys.add(doing.key)
            standing = self._standing.setdefault(doing.name, set())
            try:
                super().note_step(doing, name, is_known=is_known)
            except Exception as error:
                if self.recorded.get(_ERROR + doing.key):
                    self._note_mishap(_ERROR + doing.key, error, doing.branch)
                raise
            standing.add(doing.key)
            if not is_known:
                self._note_beginning(doing)
            if self._owed and not is_known and doing.is_sequential and not self._was_left(doing):
                self.check_compensations(doing.scope, only_sequential=True)

    def _note_on_path(self, doing: Doing, name: str, *, is_known: bool) -> None:
        """A step that this attempt was free to leave out is part of the path again."""
        self._steps.append(entry := STEP_ENTRY + doing.key)
        if doing.handled is not None:
            self._handlers.append((entry, doing.handled))
        if self.recorded.get(_HANDLING + entry) == _RAISED:
            self.observe(_HANDLING + entry)
        if is_known and self.recorded.get(entry) == b"" and not self._has_checkpoint:
            self.observe(entry, (doing.place or b"") + name.encode(errors="replace"))

    def _note_beginning(self, doing: Doing) -> None:
        """Tell the cluster what it must know even if this step is never recorded."""
        self._must_flush |= bool(doing.undoes)  # which a superseded attempt must not run
        if self._went_on or WENT_ON in self.recorded:
            return
        if self._mishaps or any(entry.startswith(_MISHAPS) for entry in self._due):
            self._due[WENT_ON], self._went_on, self._must_flush = b"", True, True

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

    def _was_left(self, doing: Doing) -> bool:
        """Tell whether an earlier attempt went on from this step without a result or an error."""
        has_begun = STEP_ENTRY + doing.key in self.recorded
        was_cancelled = bool(self.recorded.get(CANCELLED + doing.turn_key))
        return was_cancelled or (has_begun and _ERROR + doing.key not in self.recorded)

    def check_compensations(self, scope: str, *, only_sequential: bool = False) -> None:
        """Raise `Conflict` if a compensation of this scope has not been reached."""
        with self._lock:
            for owed in () if self.may_skip else self._owed.values():
                if owed.scope == scope and (owed.is_sequential or not only_sequential):
                    why = f"it goes on without step '{owed.name}', which has undone earlier steps"
                    self.leave(why, hint="start a new run")

    def note_failure(self, doing: Doing, error: Exception) -> None:
        """Remember which step has raised the error."""
        with self._lock:
            self._standing.get(doing.name, set()).discard(doing.key)
            self._note_mishap(_ERROR + doing.key, error, doing.branch)

    def _note_mishap(self, entry: str, error: BaseException, branch: Branch | None = None) -> None:
        self._mishaps.append(_Mishap(entry, error, len(self._steps), self._begun, branch))
        if branch is not None:
            branch.error = error

    def note_unhandled(self, causes: list[BaseException]) -> None:
        """Let the next attempt retry what has led to the error that ends this one."""
        with self._lock:
            is_owing = any(owed.scope in self._scopes for owed in self._owed.values())
            if is_owing or self._left or not causes:
                return
            # An error that is only the context of the last one was handled, perhaps by a fallback.
            raised = {id(error) for error in error_chain(causes[0], with_context=False)}
            retried = [mishap for mishap in self._mishaps if id(mishap.error) in raised]
            for mishap in retried:
                self._due[mishap.entry], self._must_flush = b"", True
            failed = {STEP_ENTRY + mishap.entry.removeprefix(_ERROR) for mishap in retried}
            optional = self._steps[retried[0].steps_before :] if retried else []
            optional += [
                entry for entry, error in self._handlers if entry in failed or id(error) in raised
            ]
            for entry in optional:
                self._due[_HANDLING + entry], self._must_flush = _RAISED, True

    def _reach(self, key: str) -> None:
        super()._reach(key)
        self._optional.pop(key, None)

    def finish(self) -> None:
        """Also raise `Conflict` if the attempt has left out a compensation."""
        self.check_compensations("")
        super().finish()
        if self._optional and not self.may_skip:
            warn(
                "skipped_steps",
                f"this attempt has left out {next(iter(self._optional.values()))}, which followed "
                "an error in an earlier one. If it undoes other steps, declare that with undoes=",
                once=False,
            )
