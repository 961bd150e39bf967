"""The history of a task in editions 1 and 2, with the entries of their agent adapters.

A script without futures retries its mishaps after it has failed. A step that has answered a mishap may be
an alert, which it is free to leave out, or may have undone something. These editions tell by its name.
"""

from __future__ import annotations

import hashlib
import os
import re
import signal
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from titan.api.calls import EarlierCalls
from titan.api.jobs import GetJobSpec
from titan.api.steps import HISTORY_FULL, SIGNAL_ENTRY, STEP_ENTRY
from titan.common.user_log import warn
from titan.ids import JobId, RunId
from titan.sdk.task.context import current_step, identity
from titan.sdk.task.history import (
    _ERROR,
    _HANDLING,
    _KEPT,
    _MISHAPS,
    _UNRECORDED,
    History,
    restored,
)
from titan.sdk.task.turns import CANCELLED
from titan.spec.edition_rules import Rule
from titan.spec.model import JobSpec

if TYPE_CHECKING:
    from titan.sdk.cluster import Cluster

_FORK: Final = "fork "  # before the path at which a replay was refused: see `note_fork`
_LAST_ERROR: Final = "last "  # before the key of an adapter's call: see `keep_if_killed`
_AGENT_RUN: Final = "agent "
_OPEN: Final = "open "  # before the key of an adapter's call; no value once that has succeeded
_STAGES: Final = {"needed": b"!", "open": b"?", "done": b""}
# Released programs depend on these lists of words, so they are final.
_WORDS: Final = "cancel|undo|refund|compensat|roll_?back|revert|revers|revoke|void|unbook"
_COMPENSATES: Final = re.compile(_WORDS + "|restore", re.IGNORECASE)
# A `finally` block may have the further ones too, so they do not keep an error from being retried.
_UNDOES: Final = re.compile(
    _COMPENSATES.pattern + "|release|delete|remove|drop|destroy|tear_?down|clean", re.IGNORECASE
)
# In edition 1, a retry may leave out a step that only tidies up.
_FIRST_COMPENSATES: Final = re.compile(_WORDS, re.IGNORECASE)
_FIRST_UNDOES: Final = re.compile(_WORDS + "|^step 'release", re.IGNORECASE)


class OlderHistory(History):
    """The history of one attempt. Thread-safe."""

    def __init__(self) -> None:
        super().__init__()
        self._compensates, self._undoes = _FIRST_COMPENSATES, _FIRST_UNDOES
        self._may_fork = False  # a released program has failed by itself
        self._agent_runs: set[str] = set()  # that this attempt has begun
        self._open: dict[str, bytes] = {}  # adapters' calls that it has yet to continue
        self.check_files: Callable[[], object] = bool  # raises `Conflict` if some are missing

    async def prepare(self, cluster: Cluster, earlier: EarlierCalls) -> None:
        """Read the job's edition, if the names of its steps can matter."""
        if earlier.history and not earlier.has_futures:
            query = GetJobSpec(run=RunId(identity().run), job=JobId(identity().job))
            if Rule.UNDOING_WORDS.applies((await cluster.read(query, JobSpec)).edition):
                self._compensates, self._undoes = _COMPENSATES, _UNDOES

    def _apply_edition(self, earlier: EarlierCalls) -> None:
        own = _open_prefix()
        self._open = {key: one for key, one in self.recorded.items() if one and key.startswith(own)}
        self.has_effects |= bool(self._open)
        if not self.is_strict:
            self._loosen(has_failed=earlier.has_failed)
        for key, value in self.recorded.items():
            if key.startswith(_LAST_ERROR) and value and earlier.has_failed:
                self.recorded[key] = self._due[key] = b""
        has_steps = earlier.has_steps or any(key.startswith(STEP_ENTRY) for key in self.recorded)
        if not (earlier.has_futures or has_steps or _imports_step()):
            self._lost_signals = "has no steps"

    def _may_have_undone(self, steps: list[str], /) -> bool:
        return any(map(self._undoes.search, steps))

    def _loosen(self, *, has_failed: bool) -> None:
        """Applies the rules for released programs."""
        self._needed, recorded, self._may_fork = set(), self.recorded, has_failed
        plain = {key for key in self._unreached if _HANDLING + key not in recorded}
        last = {key.rpartition("-")[0]: at for at, key in enumerate(recorded) if key in plain}
        handling = (name for key, name in self._unreached.items() if key not in plain)
        is_saga = bool(plain) and any(map(self._compensates.search, handling))
        follows_plain = follows_retried = False
        end = max(last.values(), default=0)
        for at, (key, value) in enumerate(recorded.items()):
            if key.startswith(SIGNAL_ENTRY) and value and has_failed and at >= end:
                recorded[key] = self._due[key] = b""  # the retry may be meant to get another answer
                self._dropped_signals[key.rpartition(" ")[0]] += 1
            elif key.startswith(_MISHAPS):
                equal = STEP_ENTRY + key[len(_ERROR) :].rpartition("-")[0]
                is_answered = (is_saga and _HANDLING + key in recorded) or last.get(equal, 0) > at
                is_answered |= _KEPT + key in recorded and _HANDLING + key not in recorded
                if value and has_failed and not is_answered:
                    recorded[key] = self._due[key] = b""
                follows_retried |= bool(plain) and not recorded[key]
            elif key in self._unreached:
                if follows_retried or (follows_plain and key not in plain):
                    self._needed.add(key)
                follows_plain |= key in plain

    def note_adapters_step(self, *, is_awaited: bool) -> None:
        """An adapter also records steps while an error or a cancellation passes."""
        self.commit(but=(_ERROR,) if is_awaited else (_ERROR, CANCELLED))

    def begin_adapters_call(self, key: str, name: str) -> BaseException | None:
        """An agent run or a graph call is an effect. Returns an error that the task has gone on from."""
        with self._lock:
            self.commit()
            if not (error := self.recorded.get(_ERROR + key)):
                return None
            if (again := restored(error)) is None:
                self.leave(f"{name} had failed with an error that could not be recorded")
            again.add_note(f"{name} keeps this error, since the task has gone on from it")
            self._raised_beside[_ERROR + key] = again
            return again

    def keep_if_killed(self, key: str) -> None:
        """An adapter's call has failed. No effect may follow, although the task catches the error.

        A handler of SIGTERM may have caused it, and the retry must then finish the call.
        """
        has_handler = callable(signal.getsignal(signal.SIGTERM))
        with self._lock:
            error = _UNRECORDED if has_handler else self._seen.get(_ERROR + key, b"")
            self._due[_LAST_ERROR + key] = error
            self._must_flush = True

    def error_before_kill(self, key: str, name: str, *, is_strict: bool) -> BaseException | None:
        """It is raised only once more, because an exit code such as 255 also looks like a kill."""
        with self._lock:
            if not (data := self.recorded.get(_LAST_ERROR + key)):
                return None
            again = restored(data) if is_strict else None
            if again is None:
                self._due[_LAST_ERROR + key] = b""
                warn(
                    "repeated_step",
                    f"{name} had failed before an earlier attempt was killed, and its failed part "
                    "runs again; to keep the error, follow it with a step",
                    once=False,
                )
            else:
                self._seen[_ERROR + key], self._raised_beside[_ERROR + key] = data, again
                self._due[_LAST_ERROR + key], self._must_flush = _UNRECORDED, True
            return again

    def keep_cancellations(self) -> bool:
        """As `keep_if_killed`, for the steps that were cancelled since the last effect, if any."""
        has_handler = callable(signal.getsignal(signal.SIGTERM))
        with self._lock:
            found = [key for key in self._seen if key.startswith(CANCELLED)]
            for key in found:
                is_repeated = has_handler or self.recorded.get(_LAST_ERROR + key)
                self._due[_LAST_ERROR + key] = _UNRECORDED if is_repeated else self._seen[key]
            self._must_flush |= bool(found)
            return bool(found)

    def cancellation_before_kill(self, key: str) -> bytes | None:
        """When the await had begun and was cancelled; empty if a replay does not wait for that."""
        found = self.recorded.get(_LAST_ERROR + CANCELLED + key)
        return b"" if found == _UNRECORDED else found or None

    def note_agent_run(self, key: str) -> None:
        """Its prompt and `deps` have given it `key`. A replay may skip one inside a step."""
        if not current_step.get():
            with self._lock:
                self._agent_runs.add(entry := _AGENT_RUN + key[:12])
                self.has_effects = True
                if entry not in self.recorded:
                    self._due[entry] = b""

    def note_stage(self, key: str, stage: str, *, is_urgent: bool) -> None:
        """Of an adapter's call. A replay that leaves it out fails if it is needed, and warns if open."""
        with self._lock:
            self._open.pop(entry := _open_prefix() + key[:12], None)
            if not self.is_in_child() and self.recorded.get(entry) != b"":
                self._due[entry] = _STAGES[stage]
                self._must_flush |= is_urgent

    def _check_open(self) -> None:
        if not self._open:
            return
        why = "it has not continued an agent run or graph call that an earlier attempt left unfinished"
        hint = "put what selects or claims its work into a step, and times and random values too"
        is_needed = _STAGES["needed"] in self._open.values() and HISTORY_FULL not in self.recorded
        if is_needed and not self.may_skip:
            self.leave(why, hint=f"{hint}; check its effects before you start a new run")
        warn("skipped_steps", f"the task may lack some effects: {why}; {hint}", once=False)

    async def note_fork(
        self, cluster: Cluster, path: str, why: str, *, is_harmless: bool = False
    ) -> None:
        """An agent is about to repeat its recorded steps. Raises `Conflict`, unless it is free to.

        The refusal is recorded, or the next attempt would take it for the program's own failure.
        """
        if (self._may_fork or is_harmless) and _FORK + path not in self.recorded:
            warn("repeated_step", f"{why}, so the agent's later steps run again", once=False)
            return
        with self._lock:
            self._due[_FORK + path], self._must_flush = b"", True
        await self.flush(cluster)
        self.leave(why)

    def _warn_of_replaced(self) -> None:
        super()._warn_of_replaced()
        earlier = {key for key in self.recorded if key.startswith(_AGENT_RUN)}
        if earlier - self._agent_runs and self._agent_runs - earlier and not self.may_skip:
            warn(
                "skipped_steps",
                f"this attempt has left out {len(earlier - self._agent_runs)} agent run(s) of an "
                "earlier one, and started others. If they differ only in the prompt or deps, "
                "their tools have run twice; get times and random values from a step",
                once=False,
            )

    def finish(self) -> None:
        """Also raise `Conflict` if a file is missing, or an adapter's call was not continued."""
        self.check_files()
        with self._lock:
            self._check_open()
        super().finish()


def _open_prefix() -> str:
    """A command can run several scripts, and each continues only its own calls."""
    given = [] if "TITAN_CALL_FOLDER" in os.environ else sys.orig_argv[1:]
    words = [one.rpartition("/")[2] for one in given]
    return f"{_OPEN}{hashlib.sha256(ascii(words).encode()).hexdigest()[:6]} "


def _imports_step() -> bool:
    """Whether the script is written for replays, even if it has not got to its first step."""
    step = getattr(sys.modules.get("__main__"), "step", None)
    return getattr(step, "__module__", "") == "titan.sdk.task.step_function"
