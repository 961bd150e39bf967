"""What a task has observed and done, so that a replay takes the same path or fails.

*Effects* are steps, calls of any kind and consumed signals. *Observations* are what timing or luck decides:
which futures had ended (`looks.py`), the order of concurrent steps (`turns.py`), and *mishaps*: errors of
steps, cancellations and timeouts. They are recorded before the next effect, and a replay gets them again.
Later ones are forgotten, so that a retry can get past the error that ended the attempt.

Whatever else differs in a replay shows in its effects. It has *left the path* if it ends without having
reached a recorded effect, or if its main line of code starts a new effect before that. Code inside a step
is free to differ.

A command can run several scripts, each of which has its own path (`scripts.py`). Which mishaps a retry
forgets is decided in `retried_errors.py`.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import threading
import time
import weakref
from collections import Counter, deque
from collections.abc import Callable, Container, Iterator
from typing import TYPE_CHECKING, Final, NoReturn

import msgspec

from titan.api.calls import EarlierCalls
from titan.api.old_records import CURRENT_ENTRY
from titan.api.steps import (
    CALL_ENTRY,
    COMPENSATION_ENTRY,
    COVERED_ENTRY,
    DEAD_END,
    HISTORY_FULL,
    LATE_STEP,
    OPTIONAL_CALL,
    PLAIN_KEYS,
    POSITION_ENTRY,
    SIGNAL_ENTRY,
    STEP_ENTRY,
    STOP_ENTRY,
    WENT_ON,
    RecordStep,
)
from titan.common.singletons import is_main_thread
from titan.errors import Conflict, TaskCancelled
from titan.ids import AttemptId, new_run_id
from titan.limits import HISTORY_ENTRIES_DUE_MAX
from titan.sdk.task import scripts
from titan.sdk.task.call_entries import CallEntries, entry_of, target_of
from titan.sdk.task.children import CallData
from titan.sdk.task.context import REPLAYER_ATTEMPT, current_step, identity, part_here, shared_by
from titan.sdk.task.files.places import Move, places
from titan.sdk.task.retried_errors import ERROR, RetriedErrors, restored
from titan.sdk.task.turns import CANCELLED, Turns, is_main_coroutine
from titan.spec.file_names import readable

if TYPE_CHECKING:
    from titan.sdk.cluster import Cluster
    from titan.sdk.task.steps import Doing

_TIMEOUTS: Final = "w "  # how many equal waits in a row
_MISHAPS: Final = (ERROR, _TIMEOUTS, CANCELLED)  # without a value, it is retried
_HANDLING: Final = "h "  # before the entry of a step that has handled an error
_OPTIONAL: Final = b"r"  # in such an entry: a replay may leave the step out
RACE: Final = "r "  # before the answers of one `wait` or `as_completed`
_PLACE: Final = "place "  # before the path of a folder; the value is its label
_DETACHED: Final = "d "  # before a script's tag and a call's name; the value has its run
_MAIN, _BESIDE = b"m", b"b"  # how the value of an effect begins. Without one, it is only known
_HAS_STORED_KEYS: Final = b"stored"  # in `PLAIN_KEYS`: see `stored_keys.py`
_HINT: Final = (
    "get times, random values and data that may change from a step, or give the step a key; "
    "`titan rerun --start-over` runs all steps again"
)
UNRECORDED_ORDER: Final = (
    "the task has seen in which order its calls end, in a way that Titan cannot record for a retry"
)
SKIPS_CALLS: Final = "makes equal calls, and skips some of them when it resumes from its checkpoint"
ORDER_HINT: Final = (
    "import wait and as_completed from titan.sdk, and use those in place of concurrent.futures, "
    "client.as_completed and add_done_callback; or move that code into a step"
)
_STOPPED: Final = "an earlier attempt has begun to undo its steps"
_NEW_RUN: Final = "start a new run, or use `titan rerun --start-over`"
_KEPT: Final = "keeps this error, since the task has gone on from it"
_UNRECORDED: Final = b"?"  # an error that cannot be raised again


class _EqualWaits:
    """They are numbered from 0. The latest that timed out in a row are from `first` to before `end`."""

    count = first = end = 0


class History:
    """That of one attempt. Thread-safe."""

    def __init__(self) -> None:
        self._attempt, self._number, self._pid = identity().attempt, identity().number, os.getpid()
        self._lock = threading.RLock()
        self._flushing = weakref.WeakKeyDictionary[object, asyncio.Lock]()
        self.recorded: dict[str, bytes] = {}  # by earlier attempts
        self.may_skip = False  # the task resumes from state of its own
        self.calls_differ = False  # a call has run again on purpose, and may give other values
        self.unrecorded_orders = 0  # how often it has seen one: see `looks.py`
        self._seen: dict[str, bytes] = {}  # since the last effect
        # The cluster may not have these yet. A later attempt has to check the records first.
        self._due: dict[str, bytes] = {}
        if self._number == 1:
            self._due = {CURRENT_ENTRY: b"", PLAIN_KEYS: b""}
        self._must_flush = False
        self._unreached: dict[str, str] = {}  # recorded effects, with their names for people
        self._unreached_main: dict[str, None] = {}
        self._calls = CallEntries({})
        self._calls_by_name: dict[str, list[str]] = {}
        self._with_steps: dict[str, None] = {}  # unreached calls that must not be made anew
        self._objects: dict[str, str] = {}  # the keyed objects of those calls, by entry
        self._left = ""  # why it is no longer on the path
        is_tagged = scripts.is_script() and self._attempt != REPLAYER_ATTEMPT
        self._tag = scripts.new_tag() if is_tagged and not self.is_in_child() else ""
        self._foreign: dict[str, str] = {}  # the entries of other scripts' steps, with their tags
        self._has_own_steps = False  # earlier attempts have recorded some with its tag
        self._errors = RetriedErrors()
        self._went_on = self._has_checkpoint = False
        self._signals: dict[str, deque[bytes]] = {}  # of earlier attempts, by name and step
        self._covered: dict[str, int] = {}  # how many of each the checkpoint covers
        self._position = Counter[str]()  # how many of each the program has got
        self._waits: dict[str, _EqualWaits] = {}
        self.turns = Turns()
        self.has_effects = False  # in this process
        self.move = Move({})  # replaces earlier attempts' folders in a recorded value
        self._has_places = False
        self.checks_replay = self.is_woken = False  # see `catching_up.py`
        self.reached_s = 0.0  # when it last reached a recorded effect
        self._stops: set[str] = set()  # unreached compensations that a stopped attempt has begun
        self._enclosing: tuple[str, ...] = ()  # unfinished steps with recorded ones inside
        self._has_stopped = False
        self._is_stored = False  # a release up to 0.7.0 has recorded all of it
        self.has_stored_races = False  # with answers of `concurrent.futures`

    def load(self, earlier: EarlierCalls) -> None:
        """Before anything else in a later attempt."""
        self.recorded, self._calls = earlier.history, CallEntries(earlier.history)
        if CURRENT_ENTRY not in self.recorded:
            self.keep(CURRENT_ENTRY, b"")
        if PLAIN_KEYS not in self.recorded:
            self._is_stored = has_stored_keys(earlier)
            self.has_stored_races = any(key.startswith(RACE) for key in self.recorded)
            self.keep(PLAIN_KEYS, _HAS_STORED_KEYS if self._is_stored else b"")
        self.checks_replay, self.is_woken = earlier.checks_replay, earlier.cleans_up
        self._enclosing = earlier.replayed_steps
        self._has_checkpoint = earlier.has_checkpoint
        if HISTORY_FULL in self.recorded:  # an effect or a compensation may be missing
            self._left = "its history was too long to record"
        self.note_late_step(earlier)
        self._load_effects(earlier)
        self._load_signals(earlier)
        again = (key for key in earlier.replayed_steps if not self.recorded.get(ERROR + key))
        self.turns.load(self.recorded, effects=self._unreached, steps={"", *again})

    def note_late_step(self, earlier: EarlierCalls) -> None:
        """Rule out new effects if a call that the task was about to repeat has recorded a step."""
        if call := earlier.history.get(LATE_STEP):
            self._left = f"call {call.decode()} has recorded a step after the task had started over"

    def _load_signals(self, earlier: EarlierCalls) -> None:
        """Keep those that the checkpoint does not cover. One of 0.6.0 counts as covering all."""
        for key, value in self.recorded.items():
            if key.startswith(SIGNAL_ENTRY) and value and not key.startswith(POSITION_ENTRY):
                self._signals.setdefault(key.rpartition(" ")[0], deque()).append(value)
        if not earlier.has_checkpoint:
            return
        position = self.recorded.get(COVERED_ENTRY)
        covered = msgspec.msgpack.decode(position) if position else None
        for scope, signals in self._signals.items():
            count = len(signals) if covered is None else min(len(signals), covered.get(scope, 0))
            self._position[scope] = self._covered[scope] = count
            for _ in range(count):
                signals.popleft()

    def _load_effects(self, earlier: EarlierCalls) -> None:
        """Find the steps and calls that this process has to reach."""
        has_one_path = earlier.has_futures or earlier.checks_replay
        calls = {job.rpartition(".")[2]: job for job in earlier.calls if has_one_path}
        for key, value in self.recorded.items():
            if key.startswith(STEP_ENTRY) and value and not key.endswith("()"):  # no direct call
                tag = scripts.name_and_tag(value[1:])[1]
                if tag == self._tag or self._attempt == REPLAYER_ATTEMPT:
                    self._expect_step(key)
                elif tag:
                    self._foreign[key] = tag
                elif has_one_path:
                    self._expect_step(key)
            elif key.startswith(CALL_ENTRY) and value:
                self._calls.add(key, value)
                job = None if value.startswith(OPTIONAL_CALL) else calls.get(target_of(value))
                if job and earlier.calls[job].has_steps:
                    self._expect(key, f"call {job}")
                    self._with_steps[job] = None
                    self._objects[key] = earlier.calls[job].object
                elif job and not earlier.calls[job].runs_again:
                    self._expect(key, f"call {job}")
                    self._calls_by_name.setdefault(job.rpartition(".")[0], []).append(key)
        for job, call in earlier.calls.items():  # also inside steps
            if call.has_steps and (call.runs_again or not call.is_over):
                self._with_steps[job] = None
        self._load_detached()
        self._load_compensations(without=self._foreign)
        is_alone = (has_one_path or self._has_own_steps) and not self._foreign
        self.turns.is_loose = earlier.has_checkpoint or not is_alone

    def _load_detached(self) -> None:
        """Each script of a command has its own. The replayer runs the first that has any."""
        if self._attempt == REPLAYER_ATTEMPT:
            tags = (key.split(" ")[1] for key in self.recorded if key.startswith(_DETACHED))
            self._tag = next(tags, "")
        for key, value in self.recorded.items():
            if key.startswith(f"{_DETACHED}{self._tag} "):
                self._calls.add(key, value)
                if not (value.startswith(OPTIONAL_CALL) or self._has_checkpoint):
                    self._expect(key, f"detached call {target_of(value)}")

    def _expect_step(self, entry: str) -> None:
        self._has_own_steps = True
        if self.recorded.get(_HANDLING + entry) != _OPTIONAL:
            self._expect(entry, f"step '{scripts.name_and_tag(self.recorded[entry][1:])[0]}'")

    def _expect(self, entry: str, name: str) -> None:
        self._unreached[entry] = name
        if self.recorded[entry].startswith(_MAIN):
            self._unreached_main[entry] = None

    def _load_compensations(self, *, without: Container[str]) -> None:
        for key, value in () if self._has_checkpoint else self.recorded.items():
            kind, step = key[: len(STOP_ENTRY)], key[len(STOP_ENTRY) :]
            if kind == STOP_ENTRY and STEP_ENTRY + step not in without:
                self._stops.add(STEP_ENTRY + step)
            elif kind == COMPENSATION_ENTRY and value and STEP_ENTRY + step not in without:
                self._errors.owe(step, value)

    def _meet_foreign(self, tag: str) -> None:
        """This script has reached a step that has another tag."""
        if not self._has_own_steps and self._may_be(tag) and scripts.claim(tag):
            self._tag = tag
            for entry in [entry for entry, other in self._foreign.items() if other == tag]:
                del self._foreign[entry]
                self._expect_step(entry)
            self._load_detached()
            self._load_compensations(without=self._foreign)
        elif scripts.is_same_command(tag, self._tag):  # They may have started in another order.
            self._unreached, self._unreached_main = {}, {}

    def _may_be(self, tag: str) -> bool:
        return bool(self._tag) and (self.checks_replay or scripts.is_same_script(tag, self._tag))

    def has_unclaimed_steps(self) -> bool:
        """Tell whether this script seems new, but may have recorded steps with other arguments."""
        with self._lock:
            tags = () if self._has_own_steps else set(self._foreign.values())
            return any(self._may_be(tag) and not scripts.is_claimed(tag) for tag in tags)

    def note_places(self) -> None:
        """Record this attempt's folders, so that a later one can replace them in results."""
        with self._lock:
            if self._has_places:
                return
            own, self._has_places = places(), True
            earlier = {
                key.removeprefix(_PLACE): own[label.decode()]
                for key, label in self.recorded.items()
                if key.startswith(_PLACE) and label.decode() in own
            }
            self.move = Move(earlier)
            for label, root in own.items():
                self.keep(_PLACE + readable(root), label.encode())

    @property
    def must_stop(self) -> bool:
        """Whether the task may begin nothing new but compensations."""
        return self.is_woken or self._has_stopped or bool(self._stops)

    @property
    def is_unproven(self) -> bool:
        """Whether code that has kept the steps of other code has yet to reach them all."""
        return self.checks_replay and bool(self._left or (self._unreached and not self.may_skip))

    def may_catch_up(self, *, is_main: bool) -> bool:
        """Tell whether other threads or asyncio tasks may still reach recorded effects."""
        with self._lock:
            if self._left or self._has_stopped or (is_main and self._unreached_main):
                return False
            return any(entry not in self._stops for entry in self._unreached)

    def stops_at(self, key: str, turn_key: str) -> bool:
        """Tell whether an unrecorded step is where the task has to turn back."""
        mishap = self.recorded.get(ERROR + key) or self.recorded.get(CANCELLED + turn_key)
        is_enclosing = key in self._enclosing or STEP_ENTRY + key in self._stops
        return self.must_stop and not (mishap or is_enclosing)

    def has_begun(self, key: str, turn_key: str) -> bool:
        """Tell whether an earlier attempt is known to have begun the step."""
        entries = STEP_ENTRY + key, ERROR + key, CANCELLED + turn_key
        return key in self._enclosing or any(entry in self.recorded for entry in entries)

    def check_proven(self, what: str) -> None:
        """Raise `Conflict` if `is_unproven`, because the task is about to have this new effect."""
        with self._lock:
            if self.is_unproven:
                self._leave_before(next(iter(self._unreached.values()), ""), what)

    def stop(self) -> NoReturn:
        """Raise `TaskCancelled`."""
        self._has_stopped = True
        raise TaskCancelled("the job was cancelled" if self.is_woken else f"{_STOPPED}; {_NEW_RUN}")

    def place(self) -> bytes:
        """Where the calling code is: in the main line, beside it, or where a replay need not go."""
        if current_step.get() or self.is_in_child():
            return b""
        if not is_main_thread():
            return b"" if shared_by(self._attempt).doing else _BESIDE  # a step may have started it
        return _MAIN if is_main_coroutine() else _BESIDE

    def is_in_child(self) -> bool:
        """Whether the task has started this process, and so cannot see what it reaches."""
        return os.getpid() != self._pid or scripts.is_started_process()

    def can_record(self) -> bool:
        """Tell whether this process has a history, which those of a multi-node job do not."""
        return "TITAN_HOSTS" not in os.environ and not self.is_in_child()

    def observe(self, key: str, value: bytes = b"") -> None:
        """To be recorded if an effect follows."""
        with self._lock:
            if self.recorded.get(key) != value:
                self._seen[key] = value

    def keep(self, key: str, value: bytes) -> None:
        """To be recorded with the next effect."""
        with self._lock:
            self._due[key] = value

    def commit(self) -> None:
        """An effect follows."""
        with self._lock:
            found, self._seen = self._seen | self.turns.marks(), {}
            self._must_flush |= bool(found)
            self._due |= found

    def begin_wait(self, what: str) -> Callable[[], None]:
        """Returns what notes its timeout. Raises `TimeoutError` if it had one."""
        name = _scoped(_TIMEOUTS, what)
        with self._lock:
            waits = self._waits.setdefault(name, _EqualWaits())
            number, waits.count = waits.count, waits.count + 1
            if count := self.recorded.get(f"{name} {number}"):
                waits.first, waits.end = number, number + int(count)
            if number < waits.end:
                self.turns.skip_time()
                raise TimeoutError

        def note_timeout() -> None:
            with self._lock:
                waits.first, waits.end = waits.first if waits.end == number else number, number + 1
                self.observe(f"{name} {waits.first}", b"%d" % (waits.end - waits.first))

        return note_timeout

    def earlier_signal(self, name: str) -> bytes | None:
        """The next one that an earlier attempt has consumed here. Raises `Conflict` if some are lost."""
        with self._lock:
            found = self._signals.get(_scoped(SIGNAL_ENTRY, name))
            if found is not None and not self._has_checkpoint and HISTORY_FULL in self.recorded:
                self.leave("its history was too long to record")
            self.turns.skip_time()
            return found.popleft() if found else None

    def position_after(self, name: str) -> dict[str, bytes]:
        """Return the entries that count one more signal. `note_signal` follows once they are recorded."""
        with self._lock:
            after = self._position + Counter([_scoped(SIGNAL_ENTRY, name)])
            entries = {f"{POSITION_ENTRY}{self._number}": msgspec.msgpack.encode(after)}
            if COVERED_ENTRY not in self.recorded:  # for a checkpoint from before the first signal
                entries[COVERED_ENTRY] = msgspec.msgpack.encode(self._covered)
            return entries

    def note_signal(self, name: str) -> None:
        """The program gets a signal, for the first time or again."""
        with self._lock:
            self._position[_scoped(SIGNAL_ENTRY, name)] += 1

    def with_signal(self, name: str, seq: int, signal: bytes) -> dict[str, bytes]:
        """What the command that consumes it carries."""
        self.commit()
        return self.due() | {f"{_scoped(SIGNAL_ENTRY, name)} {seq}": signal}

    def claim_call(self, base: str, data: CallData, *, is_detached: bool = False) -> str:
        """Return the name that an earlier attempt gave this call, or else one that no other call has."""
        prefix = f"{_DETACHED}{self._tag} " if is_detached else CALL_ENTRY
        with self._lock:
            if self._has_checkpoint and self._calls.has_several(data):
                self.leave(f"it {SKIPS_CALLS}", hint=_NEW_RUN)
            due = next(iter(self._unreached_main), "") if self.place() == _MAIN else ""
            found = self._calls.claim(base, data, prefix=prefix, due=due)
            if found is None:
                self.leave(
                    f"it has submitted calls like {base} on another version of Python",
                    hint="retry it on a worker with that version",
                )
            return found

    def note_call(
        self, base: str, job: str, *, data: CallData, is_known: bool, is_harmless: bool
    ) -> None:
        """`job` is the call's id, and `base` the same without variants. Raises `Conflict` off the path."""
        name, _, tail = base.rpartition(".")
        with self._lock:
            self._reach(key := CALL_ENTRY + tail)
            for other in self._calls_by_name.pop(name, ()) if self.calls_differ else ():
                if other in self._unreached:
                    self._reach(other)
                    self._due[other] = b""
            self._with_steps.pop(job, None)
            for other in self._with_steps if self.calls_differ and not is_known else ():
                if other.rpartition(".")[0] == name:
                    self.leave(f"call {job} would repeat the steps of {other}", hint=_NEW_RUN)
            if not is_known and not self.calls_differ:
                self._check_new(key, f"submits {job}", self.place())
            self._begin_call(key, job.rpartition(".")[2], data=data, is_harmless=is_harmless)

    def note_detached(
        self, base: str, data: CallData, *, is_harmless: bool, may_replay: bool, precedes_wait: bool
    ) -> tuple[str, bool]:
        """Return the run of a detached call, and whether an earlier attempt has gone on from sending it.

        Until the task `may_replay`, the entry waits for its first record. Up to release 0.7.0, such a
        call left no entry, and only a later step or wait shows that it was sent. Raises as `note_call`.
        """
        key = f"{_DETACHED}{self._tag} {base.rpartition('.')[2]}"
        with self._lock:
            self._reach(key)
            place, recorded = self.place(), self.recorded.get(key)
            is_same_path = not (self.checks_replay or self.may_skip)
            is_known = recorded is not None or (self._is_stored and is_same_path)
            has_gone_on = (
                is_known and place == _MAIN and bool(self._unreached_main or precedes_wait)
            )
            if recorded is None and not has_gone_on:
                if place and self.must_stop:
                    self.stop()
                self._check_new(key, f"submits {base.rpartition('.')[0]} detached", place)
                self._must_flush |= may_replay or len(self._due) >= HISTORY_ENTRIES_DUE_MAX
            run = new_run_id() if recorded is None else target_of(recorded)
            self._begin_call(key, run, data=data, is_harmless=is_harmless)
            return run, has_gone_on

    def before_suspension(self) -> None:
        """The resumed task has to get to the same waits, and to find its detached calls."""
        with self._lock:
            self.commit()
            self._must_flush |= any(key.startswith(_DETACHED) for key in self._due)

    def _begin_call(self, key: str, target: str, *, data: CallData, is_harmless: bool) -> None:
        place = self.place()
        if not is_harmless:
            mishaps = (entry for entry in self._seen if entry.startswith(_MISHAPS))
            self._errors.begin_call(is_sequential=place == _MAIN, mishaps=mishaps)
        self.commit()
        if not self.is_in_child():
            self._due |= self._calls.python_entry()
            self._due[key] = entry_of(
                target, data, place=OPTIONAL_CALL if is_harmless else place or OPTIONAL_CALL
            )

    def check_order(self) -> None:
        """Raise `Conflict` before an effect that may depend on an order which a retry could not repeat."""
        if self.unrecorded_orders and self.place():
            raise Conflict(UNRECORDED_ORDER, hint=ORDER_HINT, reason="unrecorded_order")

    def check_key(self, name: str) -> None:
        """A call of this object has left the path. Raise a better `Conflict` if its key is why."""
        with self._lock:
            earlier = self._objects.get(next(iter(self._unreached_main), ""), "")
            if earlier != name and earlier.partition("/")[0] == name.partition("/")[0]:
                self._left = (
                    f"it has another key: it calls {name} where an earlier attempt called {earlier}"
                )
                self.leave(
                    self._left,
                    hint='get a random key from a step: step("key", lambda: uuid4().hex)',
                )

    def note_step(self, doing: Doing, name: str, *, is_known: bool) -> None:
        """It is replayed or about to run. Raises the error that it had, or `Conflict` off the path."""
        with self._lock:
            if tag := self._foreign.get(STEP_ENTRY + doing.key):
                self._meet_foreign(tag)
            unrecorded = (entry for entry in self._seen if entry.startswith(_MISHAPS))
            begun = self._errors.begin_step(doing, name, is_known=is_known, mishaps=unrecorded)
            for entry, value in begun.items():
                self.observe(entry, value)
            self._note_on_path(doing, name, is_known=is_known)
            self._reach(STEP_ENTRY + doing.key)
            try:
                if not is_known:
                    self._admit_step(doing, name)
                elif doing.place == _MAIN:
                    self.turns.skip_time()
            except Exception as error:
                if self.recorded.get(ERROR + doing.key):
                    self._errors.note_mishap(ERROR + doing.key, error, doing.branch)
                raise
            self._errors.note_standing(doing)
            if not is_known:
                self._note_beginning(doing)
                if doing.is_sequential and not self._was_left(doing):
                    self.check_compensations(doing.scope, only_sequential=True)

    def _note_on_path(self, doing: Doing, name: str, *, is_known: bool) -> None:
        """Note whether a replay has to reach the step, and whether it has come here as before."""
        entry = STEP_ENTRY + doing.key
        if doing.is_harmless and doing.handled is not None:
            self.keep(_HANDLING + entry, _OPTIONAL)
        elif doing.undoes and doing.handled is not None:
            self.keep(_HANDLING + entry, b"")
        elif doing.undoes and self.recorded.get(_HANDLING + entry) == b"":
            self._has_stopped |= (
                not self._has_checkpoint
            )  # It is past the error that this has answered.
        if (
            doing.place
            and is_known
            and self.recorded.get(entry) == b""
            and not self._has_checkpoint
        ):
            self.observe(entry, doing.place + scripts.tagged(name, self._tag))

    def _admit_step(self, doing: Doing, name: str) -> None:
        """Raise if a step without a result must not run."""
        key, place = doing.key, doing.place
        if (error := self.recorded.get(ERROR + key)) is None:
            self._check_new(STEP_ENTRY + key, f"starts step '{name}'", place)
        elif error and (again := restored(error)) is not None:
            again.add_note(f"step '{name}' {_KEPT}")
            raise again
        elif error:
            self.leave(f"step '{name}' had failed with an error that could not be recorded")

    def _note_beginning(self, doing: Doing) -> None:
        """Tell the cluster what it must know even if this step is never recorded."""
        self.commit()
        if doing.place == _MAIN:  # a stream is recorded after later effects
            self._due[STEP_ENTRY + doing.key] = b""
        self._must_flush |= bool(doing.undoes)  # which a superseded attempt must not run
        if self._went_on or WENT_ON in self.recorded:
            return
        if self._errors.has_mishaps or any(entry.startswith(_MISHAPS) for entry in self._due):
            self._due[WENT_ON], self._went_on, self._must_flush = b"", True, True

    def _was_left(self, doing: Doing) -> bool:
        """Tell whether an earlier attempt went on from this step without a result or an error."""
        has_begun = STEP_ENTRY + doing.key in self.recorded
        was_cancelled = bool(self.recorded.get(CANCELLED + doing.turn_key))
        return was_cancelled or (has_begun and ERROR + doing.key not in self.recorded)

    def with_step(self, key: str, name: str, *, place: bytes) -> dict[str, bytes]:
        """What the record of a step carries."""
        with self._lock:
            self._due.pop(STEP_ENTRY + key, None)
            own = {STEP_ENTRY + key: place + scripts.tagged(name, self._tag)} if place else {}
            return self.due() | own

    def note_error(self, doing: Doing, error: Exception, *, encoded: bytes) -> None:
        """The step has raised it. `encoded` is empty if a replay must not get it."""
        with self._lock:
            self._seen[ERROR + doing.key] = encoded or _UNRECORDED
            self._errors.note_failure(doing, error)

    def check_compensations(self, scope: str, *, only_sequential: bool = False) -> None:
        """Raise `Conflict` if a compensation of this scope has not been reached."""
        with self._lock:
            owed = self._errors.owed_in(scope, only_sequential=only_sequential)
            if owed is not None and not self.may_skip:
                why = f"it goes on without step '{owed}', which has undone earlier steps"
                self.leave(why, hint=_NEW_RUN)

    def note_unhandled(self, causes: list[BaseException], *, is_kept: bool) -> None:
        """Let the next attempt retry what has led to the error that ends this one.

        `is_kept`: it is the failure of a call, from which the task has gone on.
        """
        with self._lock:
            if self._left or not causes:
                return
            retried, optional = self._errors.retried_after(causes[0])
            for entry in retried:
                self._due[entry], self._must_flush = b"", True
            for entry in optional:
                self._due[_HANDLING + entry], self._must_flush = _OPTIONAL, True
            if is_kept or (not retried and self._errors.keeps(causes[0])):
                self._due[DEAD_END], self._must_flush = b"%d" % self._number, True

    def _check_new(self, key: str, what: str, place: bytes) -> None:
        is_new = place == _MAIN and key not in self.recorded
        if is_new and self._unreached_main and not self.may_skip:
            self._leave_before(self._unreached[next(iter(self._unreached_main))], what)
        if self._left:
            self.leave(self._left)

    def _leave_before(self, other: str, what: str) -> NoReturn:
        if what.endswith(other):
            self.leave(f"it {what} with other arguments than an earlier attempt")
        self.leave(f"it {what} where an earlier attempt had {other}")

    def finish(self) -> None:
        """The task is about to complete. Raises `Conflict` if it has left the path."""
        with self._lock:
            self.check_compensations("")
            if self._has_stopped and not self.is_woken:
                self.leave(_STOPPED, hint=_NEW_RUN)
            if self._left or (self._unreached and not self.may_skip):
                missing = next(iter(self._unreached.values()), "")
                self.leave(f"it ends without {missing} of an earlier attempt")

    def leave(self, why: str, *, hint: str = _HINT) -> NoReturn:
        """Raises `Conflict`, and so does every later effect, since the task may catch it."""
        self._left = self._left or why
        if self.checks_replay and hint == _HINT:
            hint = how_to_go_back()
        raise Conflict(
            f"the task cannot be replayed: {self._left}", hint=hint, reason="replay_diverged"
        )

    def note_refusal(self, why: str) -> None:
        """An adapter cannot continue a call. As after `leave`, the task cannot complete."""
        self._left, self.has_effects = self._left or why, True

    def due(self) -> dict[str, bytes]:
        """What the next effect carries to the cluster."""
        with self._lock:
            return dict(self._due)

    def confirm(self, sent: dict[str, bytes]) -> None:
        """The cluster has these."""
        with self._lock:
            for key, value in sent.items():
                if self._due.get(key) == value:
                    del self._due[key]
            self._must_flush &= bool(self._due)

    @property
    def must_flush(self) -> bool:
        """Whether an effect in this process has to wait for `flush`."""
        return self._must_flush

    async def flush(
        self, cluster: Cluster, *, follows_failure: bool = False, cleans_up: bool = False
    ) -> None:
        """Records the observations that an effect is about to follow."""
        async with self._flushing.setdefault(asyncio.get_running_loop(), asyncio.Lock()):
            if self._must_flush or follows_failure:
                sent = self.due()
                alone = RecordStep(
                    key="",
                    name="",
                    work="",
                    history=sent,
                    follows_failure=follows_failure,
                    cleans_up=cleans_up,
                )
                await cluster.write(alone, attempt=AttemptId(self._attempt))
                self.confirm(sent)

    def reach_step(self, key: str) -> None:
        """The code has got to it, although it is cancelled before it begins."""
        with self._lock:
            self._reach(STEP_ENTRY + key)

    def _reach(self, key: str) -> None:
        self.has_effects = True
        if self._unreached.pop(key, None) is not None:
            self.reached_s = time.monotonic()
        self._stops.discard(key)
        self._unreached_main.pop(key, None)
        self.turns.pass_turn(key)

    def group(self, prefix: str) -> Iterator[str]:
        """The values of the entries that are numbered from 0 behind `prefix`."""
        for number in range(len(self.recorded)):
            if (value := self.recorded.get(f"{prefix}{number}")) is None:
                return
            yield value.decode()


def has_stored_keys(earlier: EarlierCalls) -> bool:
    """Tell whether a release up to 0.7.0 may have recorded steps or waits of the task."""
    has_records = bool(earlier.history or earlier.has_steps)
    return earlier.history.get(PLAIN_KEYS, _HAS_STORED_KEYS) == _HAS_STORED_KEYS and has_records


def how_to_go_back() -> str:
    """Return the hint for new code that does not replay."""
    return (
        f"if its code has changed, go back with `titan rerun {identity().run} --old-code`; "
        "`--start-over` runs all its steps again"
    )


def _scoped(kind: str, name: str) -> str:
    """A replay skips what happened inside a finished step."""
    both = f"{current_step.get()}{part_here()} {name}".encode(errors="replace")
    return kind + hashlib.sha256(both).hexdigest()[:12]
