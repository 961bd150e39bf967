"""Which calls of its earlier attempts a task reuses.

Usually none: its own code runs again and may undo what they wrote, so it *starts over*, and its calls get
other names. The cluster decides that (`titan/fsm/jobs/callers.py`). Calls of an earlier attempt that are
about to be replaced must end first, or they could write after their replacements.

A task *replays* instead if it has steps, is resumed, or was told by a repair to keep its calls. Waiting
for a call makes no edge, but the next call may read what that one wrote. So a call is reused only if the
outcomes that the task has read before submitting it are no newer than the call itself. Otherwise it gets
another name, and with it all calls that take its result: none of them runs before it is submitted.

Steps never run again, so they must fit the calls around them. A step after a failed call fixes that
failure. The calls of an unfinished step start over with its code. A task that has cleaned up after an error
and raised it may have undone anything: it starts over if it has no other steps, and otherwise stays failed.

Released programs, which have no `task.submit`, rely on a call never running twice. They only get a warning.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
import os
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine, Iterable
from concurrent.futures import ALL_COMPLETED, Future
from types import FrameType
from typing import TYPE_CHECKING, Any, Final, TypeVar

from titan.api.calls import EarlierCalls, GetEarlierCalls
from titan.api.steps import CLEANUP_AFTER_STEPS, CLEANUP_ALONE, RecordStep
from titan.api.waits import Wait
from titan.errors import TimedOut
from titan.ids import AttemptId, JobId, RunId
from titan.limits import REPLACED_CALLS_WAIT_S
from titan.sdk.graph.children import variant_of
from titan.sdk.task.context import attempt_id, current_step, identity, shared_by
from titan.user_log import UserLog

if TYPE_CHECKING:
    from titan.sdk.graph.pipeline import Pipeline
    from titan.sdk.runs import RunsApi

R = TypeVar("R")
_log = UserLog(__name__)
_HANDLED_MAX: Final = 8


class CallOrder:
    """The calls of one attempt, by job id. Thread-safe.

    An outcome is *read* once the task has asked for it and the call has ended, in either order.
    """

    def __init__(self) -> None:
        self._number, self._shared = identity().number, shared_by(identity().attempt)
        self._lock = threading.RLock()
        self._earlier = EarlierCalls() if self._number == 1 else None
        self._unread: dict[str, bool | None] = {}  # whether it has failed; None: it has not ended
        self._asked: set[str] = set()
        self._overdue: set[str] = set()  # a wait for them has timed out
        self._read: list[str] = []  # since the last future was named
        self._newest = 0  # the latest attempt that made an outcome which was read
        self._live: dict[str, int] = {}  # earlier calls, not made again, with their attempts
        self._none_live_before = 0
        self._has_read_failure = self._has_warned = self._has_calls = False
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

    def note_step(self, *, is_users: bool) -> bool:
        """The task begins or replays a step. Returns whether it has read the failure of a call.

        A framework's adapter may record an error in a step, which undoes nothing.
        """
        error = self._note_handling() if is_users else None
        if not self._steps_for[1:] and not _is_among(error, self._steps_for):
            self._steps_for.append(error)
        return self._has_read_failure

    def _note_handling(self) -> BaseException | None:
        if (error := sys.exception()) is not None and not _is_among(error, self._handled):
            self._handled = [*self._handled[-_HANDLED_MAX:], error]
        return error

    def note_raised(self, error: BaseException) -> None:
        """The task's function has raised it. Records if steps or calls have cleaned up after it."""
        causes = [error] if self._steps_for else []
        for one in causes:
            group = one.exceptions if isinstance(one, BaseExceptionGroup) else ()
            more = (one.__cause__, one.__context__, *group)
            causes += [it for it in more if it is not None and not _is_among(it, causes)]
        if any(_is_among(one, causes) for one in self._handled):
            is_alone = not self._steps_for[1:] and _is_among(self._steps_for[0], causes)
            if is_alone and not self._has_calls:
                return  # there is nothing that it could have undone
            key = CLEANUP_ALONE if is_alone else CLEANUP_AFTER_STEPS
            name = f"cleanup after {type(error).__name__[:100]}"
            _blocking(functools.partial(_record, RecordStep(key=key, name=name, work=__name__)))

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
            if self._replaced():
                _blocking(self._await_replaced)

    def note_asked(self, job: str, *, has_timed_out: bool = False) -> None:
        """The task waits for the call, or looks whether it has ended."""
        with self._lock:
            if job in self._unread:
                self._asked.add(job)
                if has_timed_out:
                    self._overdue.add(job)
                    self._shared.has_raced = True
                self._take(job)

    def note_ended(self, job: str, state: str, *, is_asked: bool = False) -> None:
        """Before the task can learn of it."""
        with self._lock:
            if job in self._unread:
                self._unread[job] = state not in ("COMPLETED", "CANCELLED")
                if is_asked or job in self._asked:
                    self._take(job)

    def _take(self, job: str) -> None:
        if (has_failed := self._unread[job]) is not None:
            del self._unread[job]
            self._asked.discard(job)
            self._overdue.discard(job)
            self._has_read_failure |= has_failed
            if self._number > 1:
                self._read.append(job)

    def namer(self, *, is_future: bool, is_independent: bool) -> Callable[[str], str] | None:
        """Gives the id of a call that is submitted now; None if that is the one of `child_id`.

        `is_future`: it is from `task.submit`. `is_independent`: it has `after=[]`. Raises what reading
        from the cluster raises.
        """
        earlier = self._earlier or _blocking(self._load)
        if not is_independent:
            self._note_handling()
            self._shared.repeats_after = self._shared.direct_call or self._shared.repeats_after
        if not is_future and not earlier.has_futures:
            return None
        if self._replaced():
            earlier = _blocking(self._await_replaced)
        return self._namer(earlier, is_future=is_future, is_independent=is_independent)

    def _namer(
        self, earlier: EarlierCalls, *, is_future: bool, is_independent: bool
    ) -> Callable[[str], str]:
        if is_independent:
            return functools.partial(self._name, earlier, 0, ())
        with self._lock:
            overdue = sorted(self._overdue) if is_future else []
            salt = (earlier.first_attempt, *overdue) if earlier.first_attempt > 1 or overdue else ()
            return functools.partial(self._name, earlier, self._newest_read(earlier), salt)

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
        # Running it again in place would also run the replaced calls that take its result.
        is_left_behind = known.runs_again and known.attempt < earlier.first_attempt
        if known.attempt >= newest and not is_left_behind:
            return latest
        if not known.runs_again and not self._has_warned:
            self._has_warned = True
            name = self._shared.direct_call if earlier.has_steps else ""
            cause = f"the direct call of {name}" if name else "a call or a step before it"
            _log.warning("titan: call %s runs again, because %s has", latest, cause)
        return following

    async def name_graph(self, client: RunsApi, graph: Pipeline) -> None:
        """The same for the calls of a graph, which count from now and not from when they were added."""
        earlier = await self._load(client)
        self._shared.repeats_after = self._shared.direct_call or self._shared.repeats_after
        if not earlier.has_futures:
            return
        earlier = await self._await_replaced(client)
        names: dict[str, str] = {}
        for node in graph:
            is_independent = node.task.task_options.get("after") == []
            namer = self._namer(earlier, is_future=False, is_independent=is_independent)
            new = [names[one.id] for one in node.parents if names[one.id] != one.id]
            names[node.id] = namer(variant_of(node.id, *new) if new else node.id)
            self.note_made(names[node.id])
        graph.rename(names)

    async def _load(self, client: RunsApi) -> EarlierCalls:
        found = self._earlier or await read_earlier(client)
        with self._lock:
            if self._earlier is None:
                self._earlier = found
                calls = found.calls if found.has_futures else {}
                self._live = {job: call.attempt for job, call in calls.items() if call.is_live}
                if calls and found.first_attempt == self._number:
                    _log.warning("titan: attempt %d of the task makes its calls anew", self._number)
                if found.kept_failure and not found.cleanup:
                    _log.warning(
                        "titan: call %s keeps its failure, because the task has gone on from it; only "
                        "a new run repeats it",
                        found.kept_failure,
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

    async def _await_replaced(self, client: RunsApi) -> EarlierCalls:
        """Returns the earlier calls, as they have ended."""
        earlier, run = await self._load(client), RunId(identity().run)
        if not (jobs := self._replaced()):
            return earlier
        _log.warning("titan: waiting for %s, which an earlier attempt has submitted", jobs[0])
        deadline = asyncio.get_running_loop().time() + REPLACED_CALLS_WAIT_S
        for job in map(JobId, reversed(jobs)):
            await _await_end(client, run, job, deadline=deadline)
        ended = (await read_earlier(client)).calls
        with self._lock:
            for job in map(JobId, jobs):
                self._live.pop(job, None)
                earlier.calls[job] = ended.get(job, earlier.calls[job])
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

    async def warn_of_outdated(self, client: RunsApi, jobs: Iterable[str]) -> None:
        """Of calls that `namer` has left as they are."""
        if self._number == 1 or self._has_warned:
            return
        earlier = await self._load(client)
        newest = 0 if earlier.has_futures else self._newest_read(earlier)
        for job in jobs:
            known = earlier.calls.get(JobId(job))
            if known is not None and not known.runs_again and known.attempt < newest:
                self._has_warned = True
                _log.warning(
                    "titan: call %s keeps its result of attempt %d, although a call before it has run "
                    "since. If it reads what that one writes, pass it that result or use task.submit",
                    job,
                    known.attempt,
                )
                return


def _is_among(error: BaseException | None, errors: Iterable[BaseException | None]) -> bool:
    return any(one is error for one in errors)


async def _record(cleanup: RecordStep, client: RunsApi) -> None:
    if (await read_earlier(client)).has_futures:
        await client._write(cleanup, attempt=AttemptId(identity().attempt))


async def _await_end(client: RunsApi, run: RunId, job: JobId, *, deadline: float) -> None:
    updates = client._watch_run(run, jobs=True, only=(job,))
    waiting = client._waits.unrecorded(Wait(run=run, jobs=(job,)))
    limit = asyncio.timeout_at(deadline)
    try:
        async with waiting.lending(), limit, contextlib.aclosing(updates):
            async for change, _ in updates:
                if any(one.id == job and one.ended_ms for one in change.jobs):
                    break
    except TimeoutError:
        if not limit.expired():
            raise
        why = f"call {job}, which an earlier attempt has submitted, still runs"
        raise TimedOut(why, hint=f"titan cancel {run} {job}") from None


class AskedFuture(Future[R]):
    """Tells the order when its task looks at it."""

    _is_hooked = False

    def __init__(self) -> None:
        super().__init__()
        self._order, self._is_asked = current_order(), False
        if self._order is not None:
            self._hook_waits()

    def done(self) -> bool:
        """Whether it has ended in any way."""
        self._note_asked()
        if not (is_done := super().done()):
            self._note_raced(sys._getframe(1))
        return is_done

    def _note_raced(self, asker: FrameType | None) -> None:
        """The task may go on before this future has ended. In a replay it would have ended."""
        is_ours = asker is not None and str(asker.f_globals.get("__name__")).startswith("titan.")
        if self._order is not None and not is_ours:
            self._order._shared.has_raced = True

    def add_done_callback(self, fn: Callable[[Future[R]], object]) -> None:
        """Calls `fn` with the future once it has ended."""
        self._note_asked()
        super().add_done_callback(fn)

    def _note_asked(self, *, has_timed_out: bool = False) -> None:
        if self._order is not None and (has_timed_out or not self._is_asked):
            for job in self._job_ids():
                self._order.note_asked(job, has_timed_out=has_timed_out)
            self._is_asked = True

    def _job_ids(self) -> Iterable[str]:
        """Of the calls that this process has submitted for it."""
        raise NotImplementedError

    def _hook_waits(self) -> None:
        """`concurrent.futures.wait` and `as_completed` call no method of a future. Only they take its
        lock with `acquire`."""
        if self._is_hooked:
            return
        acquire, weak, self._is_hooked = self._condition.acquire, weakref.ref(self), True

        def noting(*args: Any, **kwargs: Any) -> bool:
            if (alive := weak()) is not None:
                alive._note_asked()
                if alive._order is not None and not _waits_for_all(waiting := sys._getframe(2)):
                    alive._note_raced(waiting.f_back)
            return acquire(*args, **kwargs)

        self._condition.acquire = noting  # type: ignore[method-assign]


def _waits_for_all(waiting: FrameType) -> bool:
    """`waiting`: that of `concurrent.futures.wait` or `as_completed`."""
    given = waiting.f_locals
    return given.get("return_when") == ALL_COMPLETED and given.get("timeout") is None


def prepare_attempt() -> str:
    """Before the function of a task that has made futures earlier. Returns why it must not run."""
    if cleanup := _blocking(_of(identity().attempt)._await_replaced).cleanup:
        return (
            f"the task cannot be replayed: its {cleanup} may have undone steps, which never run again. "
            "Start a new run. A call that undoes nothing, such as an alert, can have after=[]"
        )
    return ""


def _blocking(work: Callable[[RunsApi], Coroutine[Any, Any, R]]) -> R:
    from titan.sdk.graph.pipeline import default_client

    client = default_client(os.getpid())
    return client._call(work(client._there()))


async def read_earlier(client: RunsApi) -> EarlierCalls:
    """The calls of this task so far."""
    me = identity()
    if not await client._has_version(GetEarlierCalls.since):
        return EarlierCalls(first_attempt=me.number)
    return await client._read(GetEarlierCalls(run=RunId(me.run), job=JobId(me.job)), EarlierCalls)


def current_order() -> CallOrder | None:
    """That of the attempt which this process is; None outside a task."""
    attempt = attempt_id(os.environ)
    return _of(attempt) if attempt else None


_current: dict[int, CallOrder] = {}


def _of(attempt: int) -> CallOrder:
    if (order := _current.get(attempt)) is None:
        order = _current.setdefault(attempt, CallOrder())  # atomic: threads must get the same one
        for other in _current.keys() - {attempt}:
            _current.pop(other, None)
    return order
