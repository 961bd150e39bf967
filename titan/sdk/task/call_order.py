"""Which calls of its earlier attempts a task reuses.

Usually none: its own code runs again and may undo what they wrote, so it *starts over*, and its calls get
other names. The cluster decides that (`titan/fsm/results/callers.py`). Calls of an earlier attempt that are
about to be replaced must end first, or they could write after their replacements.

A task *replays* instead if it or a call below it has steps, if it is resumed, or if a repair has told it
to keep its calls. A call with steps is like a step, and is never made anew. Waiting
for a call makes no edge, but the next call may read what that one wrote. So a call is reused only if the
outcomes that the task has read before submitting it are no newer than the call itself. Otherwise it gets
another name, and with it all calls that take its result: none of them runs before it is submitted.

`history.py` keeps a replay on the path of the earlier attempt. Steps never run again, so they must fit
the calls around them. A step after a failed call fixes that failure.
The calls of an unfinished step start over with its code. A task that has cleaned up after an error
and raised it may have undone anything: it starts over if it has no other steps, and otherwise stays failed.
Calls with `after=[]` never run again either, so a task that may have undone them cannot start over.

In a program without `task.submit`, a call never runs twice. Such a program only gets a warning.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import functools
import itertools
import os
import sys
import threading
from collections import Counter
from collections.abc import Callable, Coroutine, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

from msgspec.structs import replace

from titan.api.calls import EarlierCalls, GetEarlierCalls
from titan.api.runs import AddJobs
from titan.api.steps import CLEANUP_AFTER_STEPS, CLEANUP_ALONE, DIVERGED, STEP_BELOW, RecordStep
from titan.api.waits import Wait
from titan.common.singletons import OVERLAPPING
from titan.common.user_log import warn
from titan.errors import Conflict, TimedOut, TitanError
from titan.ids import AttemptId, JobId, RunId
from titan.limits import REPLACED_CALLS_WAIT_S
from titan.sdk.runtime import default_link
from titan.sdk.task.blocking import Blocking
from titan.sdk.task.call_versions import CallVersions
from titan.sdk.task.children import is_call, variant_of
from titan.sdk.task.context import current_step, identity, shared_by, task_attempt
from titan.sdk.task.history import UNDONE, History
from titan.sdk.task.holding import has_old_records, hold
from titan.sdk.task.retried_errors import error_chain
from titan.spec.call_marks import FOLDER_VARIABLE
from titan.wire.messages import WatchRun

if TYPE_CHECKING:
    from titan.sdk.cluster import Cluster
    from titan.sdk.graph.pipeline import Pipeline

R = TypeVar("R")
_REFUSALS: Final = ("step_not_replayable", "replay_diverged", "step_changed")
_HANDLED_MAX: Final = 8


class CallOrder:
    """The calls of one attempt, by job id. Thread-safe.

    An outcome is *read* once the task has asked for it and the call has ended, in either order.
    """

    def __init__(self) -> None:
        me = identity()
        self._number, self._shared = me.number, shared_by(me.attempt)
        self._lock = threading.RLock()
        self.history = History()
        self.blocking = Blocking()
        self._watches_exit = False
        self._flushes = 0  # under way
        self.looks: Counter[str] = Counter()  # equal ones so far: see `looks.py`
        self.in_steps: dict[str, list[Any]] = {}  # the futures of each step that is under way
        self.is_function = False  # its end is checked by whatever has called it
        self.refusal = ""  # why an adapter cannot continue a call, in this attempt or a later one
        self._earlier = EarlierCalls() if self._number == 1 else None
        self._versions: CallVersions | None = None
        self._unread: dict[str, bool | None] = {}  # whether it has failed; None: it has not ended
        self._asked: set[str] = set()
        self._overdue: set[str] = set()  # a wait for them has timed out
        self._read: list[str] = []  # since the last future was named
        self._newest = 0  # the latest attempt that made an outcome which was read
        self._live: dict[str, int] = {}  # earlier calls, not made again, with their attempts
        self._none_live_before = 0
        self._replaced_calls: dict[JobId, tuple[JobId, ...]] | None = None
        self._has_read_failure = self._has_new_failure = False
        self._has_warned = self._has_calls = False
        self.kept: set[str] = set()  # calls with `after=[]` that have not failed
        self._handled: list[
            BaseException
        ] = []  # the latest errors that steps or calls were made for
        self._steps_for: list[
            BaseException | None
        ] = []  # the same for the first two kinds of steps

    @property
    def follows_failure(self) -> bool:
        """Whether a call that this thread submits now may be the answer to a failure."""
        return self._has_read_failure or bool(self._overdue) or sys.exception() is not None

    def may_undo(self, *, is_independent: bool) -> bool:
        """The same for a call of this kind. One with `after=[]` can undo only others of its kind."""
        return self.follows_failure and (not is_independent or bool(self.kept))

    def note_step(self) -> bool:
        """The task begins or replays a step. Returns whether it has read the failure of a call."""
        if not self._watches_exit and FOLDER_VARIABLE not in os.environ:
            self._watches_exit = True
            atexit.register(self._note_script_error)
        error = sys.exception()
        if not self._steps_for[1:] and not _is_among(error, self._steps_for):
            self._steps_for.append(error)
        return self._has_read_failure

    def _note_handling(self) -> BaseException | None:
        if (error := sys.exception()) is not None and not _is_among(error, self._handled):
            self._handled = [*self._handled[-_HANDLED_MAX:], error]
        return error

    def note_raised(self, error: BaseException) -> None:
        """The task's function has raised it. Records if steps or calls have cleaned up after it."""
        if self.history.is_woken or self.history.is_unproven:
            return  # The history stays as the earlier attempts have left it.
        causes = error_chain(error, with_context=True)
        is_alone = not self.kept and len(self._steps_for) == 1
        is_alone = is_alone and _is_among(self._steps_for[0], causes)
        if not (self._has_handled(causes) or (is_alone and self._has_calls)):
            self._record_unhandled(causes if self._steps_for or self.kept else [])
        elif self._has_calls or not is_alone:
            key = CLEANUP_ALONE if is_alone else CLEANUP_AFTER_STEPS
            name = f"cleanup after {type(error).__name__[:100]}"
            key = key if self._steps_for or self.kept else ""
            _blocking(functools.partial(_record_cleanup, key, name))

    def _has_handled(self, causes: list[BaseException]) -> bool:
        return any(_is_among(error, causes) for error in self._handled)

    def _record_unhandled(self, causes: list[BaseException]) -> None:
        self.history.note_unhandled(causes)
        if self.history.must_flush:
            _blocking(self.history.flush)

    def _note_script_error(self) -> None:
        """At exit, record the exception that has ended a script. If that fails, its errors are kept."""
        error = getattr(sys, "last_value", None)
        if error is not None and current_order() is self and not self.history.is_in_child():
            causes = error_chain(error, with_context=True)
            with contextlib.suppress(TitanError, RuntimeError):  # no thread may start now
                if not self._has_handled(causes):
                    self._record_unhandled(causes)
                if isinstance(error, Conflict) and error.reason == "replay_diverged":
                    _blocking(_record_divergence)

    def note_made(self, job: str) -> None:
        """The task has made the call, in any way."""
        self._unread[job], self._has_calls = None, True
        if self._live:
            with self._lock:
                self._live.pop(job, None)

    def note_direct(self, name: str) -> None:
        """The task is about to call another one in its own process."""
        if not self._shared.doing:
            self._shared.direct_call = name
            may_undo = self._note_handling() is not None and (
                self._has_calls or bool(self._steps_for)
            )
            if self._earlier is None or self._replaced():
                _blocking(self._await_replaced)
            self.history.note_direct(name, may_undo=may_undo)
            is_undoing = bool(self.kept) and self.follows_failure
            self.history.note_undoing_call(f"{name}()", is_undoing=is_undoing)
            self.before_own_effect(may_undo=may_undo and self._has_calls)

    def before_own_effect(self, *, may_undo: bool = False) -> None:
        """Of one that leaves no record."""
        self.history.commit()
        if may_undo or self.must_flush:
            _blocking(functools.partial(self.flush, may_undo=may_undo))

    @property
    def must_flush(self) -> bool:
        """Whether an effect in this process has to wait for `flush`."""
        return self.history.must_flush or self._has_new_failure or self._flushes > 0

    async def flush(
        self, cluster: Cluster, *, may_undo: bool = False, cleans_up: bool = False
    ) -> None:
        """Records what the task has observed, before an effect in its own process."""
        with self._lock:
            self._flushes += 1
            follows_failure, self._has_new_failure = may_undo or self._has_new_failure, False
        try:
            await self.history.flush(cluster, follows_failure=follows_failure, cleans_up=cleans_up)
        finally:
            with self._lock:
                self._flushes -= 1

    def had_ended(self, jobs: Iterable[str]) -> bool:
        """Whether these are calls of earlier attempts, with the outcomes that they had then."""
        calls = self._earlier.calls if self._earlier and self._earlier.has_futures else {}
        found = (calls.get(JobId(job)) for job in jobs)
        return bool(calls) and all(one and one.is_over and not one.runs_again for one in found)

    def refuse_repeat(self, id_below: Callable[[str], str]) -> None:
        """Of a call with `after=[]`. `id_below` gives the id that it would have below another task."""
        if not is_call(identity().job) or self._has_read_failure or sys.exception() is not None:
            return
        if self._replaced_calls is None:
            self._replaced_calls = _blocking(read_earlier).replaced_calls
        for task, calls in self._replaced_calls.items():
            if (job := id_below(task)) in calls:
                self.history.leave(
                    f"{job} has after=[], but would run again, because its task was submitted anew",
                    hint="give the call of that task after=[] too, and start a new run",
                )

    def is_earlier(self, job: str) -> bool:
        """Whether an earlier attempt has made the call."""
        return self._earlier is not None and job in self._earlier.calls

    def versions(self) -> CallVersions:
        """Return the Pythons that have declared its calls. This blocks, as `loaded_history` does."""
        if self._versions is None:
            made = CallVersions(self.history, self._earlier or _blocking(self.load))
            with self._lock:
                self._versions = self._versions or made
        return self._versions

    def note_asked(self, job: str) -> None:
        """The task waits for the call, or looks whether it has ended."""
        with self._lock:
            if job in self._unread:
                self._asked.add(job)
                self._take(job)

    def note_overdue(self, jobs: Iterable[str]) -> None:
        """A wait for them has timed out."""
        with self._lock:
            self._overdue.update(job for job in jobs if self._unread.get(job, False) is None)

    def note_ended(self, job: str, state: str, *, is_asked: bool = False) -> None:
        """Before the task can learn of it."""
        with self._lock:
            if state != "COMPLETED":
                self.kept.discard(job)
            if job in self._unread:
                self._overdue.discard(job)
                self._unread[job] = state not in ("COMPLETED", "CANCELLED")
                if is_asked or job in self._asked:
                    self._take(job)

    def _take(self, job: str) -> None:
        if (has_failed := self._unread[job]) is not None:
            del self._unread[job]
            self._asked.discard(job)
            self._has_read_failure |= has_failed
            self._has_new_failure |= has_failed
            if self._number > 1:
                self._read.append(job)

    def namer(self, *, is_future: bool, is_independent: bool) -> Callable[[str], str]:
        """Gives the id of a call that is submitted now, from that of `child_id`.

        `is_future`: it is from `task.submit`. `is_independent`: it has `after=[]`. Raises what reading
        from the cluster raises.
        """
        earlier = self._earlier or _blocking(self.load)
        if not is_independent or self.kept:
            self._note_handling()
        if not is_independent:
            self._shared.repeats_after = self._shared.direct_call or self._shared.repeats_after
        if self._replaced():
            earlier = _blocking(self._await_replaced)
        return self._namer(earlier, is_future=is_future, is_independent=is_independent)

    def _namer(
        self, earlier: EarlierCalls, *, is_future: bool, is_independent: bool
    ) -> Callable[[str], str]:
        newest = 0 if is_independent or not earlier.has_futures else self._newest_read(earlier)
        salt = () if is_independent or earlier.first_attempt == 1 else (earlier.first_attempt,)
        is_alert = is_independent and (self._has_read_failure or sys.exception() is not None)
        place = self.history.place()
        is_undoing = bool(place and self.kept) and self.follows_failure
        is_handling = sys.exception() is not None

        def name(base: str) -> str:
            job = (
                self._name(earlier, newest, salt, base)
                if earlier.has_futures or is_future
                else base
            )
            if place and self.history.must_stop:
                known = earlier.calls.get(JobId(job))
                if known is None or known.runs_again:
                    self.history.stop()
            if self._shared.replays:
                return job
            if not is_alert:
                self.history.note_call(base, job, place=place, is_known=self.is_earlier(job))
            # Behind a tolerated failure, the next attempt may well have other arguments.
            self.history.note_undoing_call(base.rpartition(".")[0], is_undoing=is_undoing)
            if is_independent and not is_handling and (earlier.has_futures or is_future):
                self.kept.add(job)
            return job

        return name

    def _name(self, earlier: EarlierCalls, newest: int, salt: tuple[object, ...], job: str) -> str:
        """That of the call's latest variant, or of the next one if that is older than attempt `newest`."""
        job = variant_of(job, *salt) if salt else job
        latest, following = job, job
        for number in itertools.count(1):
            if following not in earlier.calls:
                break
            latest, following = following, variant_of(job, -number)
        known = earlier.calls.get(JobId(latest))
        if known is None:
            return latest
        self.history.calls_differ |= known.is_outdated
        # Running it again in place would also run the replaced calls that take its result.
        is_left_behind = known.runs_again and known.attempt < earlier.first_attempt
        if known.has_steps or (known.attempt >= newest and not is_left_behind):
            return latest
        self.history.calls_differ |= not known.runs_again
        if not known.runs_again and not self._has_warned:
            self._has_warned = True
            name = self._shared.direct_call if earlier.has_steps else ""
            cause = f"the direct call of {name}" if name else "a call or a step before it"
            warn("repeated_call", f"call {latest} runs again, because {cause} has", once=False)
        return following

    async def name_graph(self, cluster: Cluster, graph: Pipeline) -> None:
        """The same for the calls of a graph, which count from now and not from when they were added."""
        self._shared.repeats_after = self._shared.direct_call or self._shared.repeats_after
        earlier = await self._await_replaced(cluster)
        names: dict[str, str] = {}
        for node in graph:
            is_independent = node.task.task_options.get("after") == []
            namer = self._namer(earlier, is_future=False, is_independent=is_independent)
            new = [names[one.id] for one in node.parents if names[one.id] != one.id]
            names[node.id] = namer(variant_of(node.id, *new) if new else node.id)
            self.note_made(names[node.id])
        if earlier.has_futures:
            graph.rename(names)

    def loaded_history(self) -> History:
        """Return the history once it is loaded. This blocks, so the client's loop must not call it."""
        if self._earlier is None:
            _blocking(self.load)
        return self.history

    async def load(self, cluster: Cluster) -> EarlierCalls:
        """Reads what earlier attempts have left, once."""
        if (loaded := self._earlier) is not None:
            return loaded
        found, me = await read_earlier(cluster), identity()
        if await has_old_records(cluster, found, run=me.run, job=me.job):
            await hold(cluster, found)
            self.history.leave("its records are of edition 1 or 2", hint="start a new run")
        with self._lock:
            if self._earlier is None:
                self.history.load(found)
                if (found.history or found.has_steps) and not self.is_function:
                    atexit.register(_finish_script, self.history)
                self._earlier = found
                calls = found.calls if found.has_futures else {}
                self._live = {job: call.attempt for job, call in calls.items() if call.is_live}
                if calls and found.first_attempt == self._number:
                    warn(
                        "repeated_call",
                        f"attempt {self._number} of the task makes its calls anew",
                        once=False,
                    )
                if found.kept_failure and not found.cleanup:
                    warn(
                        "kept_outcome",
                        f"call {found.kept_failure} keeps its failure, because the task has gone "
                        "on from it; only a new run repeats it",
                        once=False,
                    )
            return self._earlier

    def _replaced(self) -> list[str]:
        """The calls of earlier attempts that may still run, and that this one cannot reuse."""
        if not self._live or self._earlier is None:
            return []
        with self._lock:
            oldest = max(self._newest_read(self._earlier), self._earlier.first_attempt)
            if oldest <= self._none_live_before:
                return []
            if not (found := [job for job, made in self._live.items() if made < oldest]):
                self._none_live_before = oldest
            return found

    async def _await_replaced(self, cluster: Cluster) -> EarlierCalls:
        """Returns the earlier calls, as they have ended."""
        earlier, run = await self.load(cluster), RunId(identity().run)
        if not (jobs := self._replaced()):
            return earlier
        warn(
            "earlier_call_runs",
            f"waiting for {jobs[0]}, which an earlier attempt has submitted",
            once=False,
        )
        deadline = asyncio.get_running_loop().time() + REPLACED_CALLS_WAIT_S
        for job in map(JobId, reversed(jobs)):
            await _await_end(cluster, run, job, deadline=deadline)
        now = await read_earlier(cluster)
        self.history.note_late_step(now)
        with self._lock:
            for job in map(JobId, jobs):
                self._live.pop(job, None)
                earlier.calls[job] = now.calls.get(job, earlier.calls[job])
        return earlier

    def _newest_read(self, earlier: EarlierCalls) -> int:
        step = current_step.get()
        with self._lock:
            for job in self._read:
                known = earlier.calls.get(JobId(job))
                attempt = self._number if known is None or known.runs_again else known.attempt
                self._newest = max(self._newest, attempt)
            self._read.clear()
            is_behind_direct = self._shared.direct_call and earlier.has_steps
            is_behind_code = is_behind_direct or (step not in ("", *earlier.replayed_steps))
            return self._number if is_behind_code and earlier.has_futures else self._newest

    async def warn_of_outdated(self, cluster: Cluster, jobs: Iterable[str]) -> None:
        """Of calls that `namer` has left as they are."""
        if self._number == 1 or self._has_warned:
            return
        earlier = await self.load(cluster)
        newest = 0 if earlier.has_futures else self._newest_read(earlier)
        for job in jobs:
            known = earlier.calls.get(JobId(job))
            if known is not None and not known.runs_again and known.attempt < newest:
                self._has_warned = True
                warn(
                    "kept_outcome",
                    f"call {job} keeps its result of attempt {known.attempt}, although a call "
                    "before it has run since. If it reads what that one writes, pass it that "
                    "result or use task.submit",
                    once=False,
                )
                return


def moved(recorded: R) -> R:
    """Return a recorded value with this attempt's folders in place of earlier ones."""
    return order.history.move(recorded) if (order := current_order()) else recorded


def _is_among(error: BaseException | None, errors: Iterable[BaseException | None]) -> bool:
    return any(one is error for one in errors)


async def _record_cleanup(key: str, name: str, cluster: Cluster) -> None:
    """`key` says what it means for the task's own steps. Those of its calls rule out a start over too."""
    earlier = await read_earlier(cluster)
    key = CLEANUP_AFTER_STEPS if STEP_BELOW in earlier.history else key
    if key and earlier.has_futures:
        cleanup = RecordStep(key=key, name=name, work=__name__)
        await cluster.write(cleanup, attempt=AttemptId(identity().attempt))


async def _record_divergence(cluster: Cluster) -> None:
    """The masters keep no exception of a script, so they learn of this one from its history."""
    me = identity()
    alone = RecordStep(key="", name="", work="", history={DIVERGED: b"%d" % me.number})
    await cluster.write(alone, attempt=AttemptId(me.attempt))


async def _await_end(cluster: Cluster, run: RunId, job: JobId, *, deadline: float) -> None:
    updates = cluster.changes(WatchRun(run=run, jobs=True, only=(job,)))
    waiting = cluster.waits.unrecorded(Wait(run=run, jobs=(job,)))
    limit = asyncio.timeout_at(deadline)
    try:
        async with waiting.lending(), limit, contextlib.aclosing(updates):
            async for _, jobs, _ in updates:
                if any(one.id == job and one.ended_ms for one in jobs):
                    break
    except TimeoutError:
        if not limit.expired():
            raise
        why = f"call {job}, which an earlier attempt has submitted, still runs"
        raise TimedOut(why, hint=f"titan cancel {run} {job}") from None


def note_if_refusal(error: BaseException) -> bool:
    """Whether an adapter's call ends with the refusal of a replay, which no fallback may hide."""
    if not (isinstance(error, Conflict) and error.reason in _REFUSALS):
        return False
    if (order := current_order()) is not None:
        order.history.note_refusal(str(error))
        if not order.refusal:
            order.refusal = "; ".join(filter(None, (str(error), error.hint)))
            atexit.register(_finish_refused, order)
    return True


def _finish_refused(order: CallOrder) -> None:
    if not (order.is_function or order.history.is_in_child()):
        _rule_out_retry()
        _finish_script(order.history)


def _rule_out_retry() -> None:
    """Leaves the worker's `NO_RETRY_FILE_NAME` beside a script's output."""
    with contextlib.suppress(KeyError, ValueError, OSError):  # each retry then fails again
        Path(os.environ["TITAN_OUTPUT"]).with_name("no-retry").touch()


def _finish_script(history: History) -> None:
    """A script has no other way to fail once its code has ended."""
    if history.is_in_child() or not history.has_effects or hasattr(sys, "last_value"):
        return
    try:
        history.finish()
    except Conflict as error:
        if error.reason == "step_not_replayable":
            _rule_out_retry()
        sys.stdout.flush()
        sys.stderr.write(f"titan: error: {error}\n")
        sys.stderr.flush()
        os._exit(1)


def prepare_attempt() -> str:
    """Before the function of a task that has made futures earlier. Returns why it must not run."""
    order = _of(identity().attempt)
    order.is_function = True
    cleanup = _blocking(order._await_replaced).cleanup
    if order.history.has_undone:
        return f"the task cannot be replayed: {UNDONE}. Start a new run"
    if cleanup:
        return (
            f"the task cannot be replayed: its {cleanup} may have undone steps or calls with "
            "after=[], which never run again. Start a new run. A call that undoes nothing, such as an "
            "alert, can have after=[]"
        )
    return ""


def _blocking(work: Callable[[Cluster], Coroutine[Any, Any, R]]) -> R:
    link = default_link()
    return link.call(work(link.cluster))


async def send_with_history(cluster: Cluster, command: AddJobs) -> None:
    """Adds the jobs of a task."""
    order = current_order()
    sent = {} if order is None else order.history.due()
    await cluster.write(replace(command, history=sent) if sent else command)
    if order is not None:
        order.history.confirm(sent)


async def read_earlier(cluster: Cluster) -> EarlierCalls:
    """The calls of this task so far."""
    me = identity()
    return await cluster.read(GetEarlierCalls(run=RunId(me.run), job=JobId(me.job)), EarlierCalls)


def current_order() -> CallOrder | None:
    """That of the attempt which this process is; None outside a task, as in a service."""
    attempt = task_attempt()
    return _of(attempt) if attempt else None


def used_order() -> CallOrder | None:
    """Return `current_order`, but create none for an attempt that has not needed one."""
    if OVERLAPPING.get() is not None:
        return current_order()
    if not _current:
        return None
    attempt = task_attempt()
    _forget_others(attempt)
    return _current.get(attempt)


_current: dict[int, CallOrder] = {}


def _of(attempt: int) -> CallOrder:
    if (call := OVERLAPPING.get()) is not None:
        return call.own(CallOrder, CallOrder)
    if (order := _current.get(attempt)) is None:
        order = _current.setdefault(attempt, CallOrder())  # atomic: threads must get the same one
        _forget_others(attempt)
    return order


def _forget_others(attempt: int) -> None:
    for other in _current.keys() - {attempt}:
        _current.pop(other, None)
