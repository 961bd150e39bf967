"""A run of a pydantic-ai agent, and the recording and replay of its tools and output functions."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import hashlib
import pickle
import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from types import GeneratorType
from typing import Any, Final

from pydantic_ai import RunContext
from pydantic_ai.exceptions import (
    ApprovalRequired,
    CallDeferred,
    ModelRetry,
    SkipToolExecution,
    ToolFailedError,
    ToolRetryError,
)
from pydantic_ai.messages import ModelMessage
from pydantic_ai.models import Model
from pydantic_ai.toolsets import FunctionToolset
from pydantic_ai.usage import RunUsage

from titan.common.user_log import warn
from titan.compat.agents import keep_released_name
from titan.compat.agents.agent_keys import conversation_digest, has_new_ids, path_of
from titan.compat.agents.attempt_notes import AttemptNotes
from titan.compat.agents.call_journal import Call, Journal, Outcome, current_call, refusal
from titan.compat.agents.left_work import Handover
from titan.compat.agents.model_errors import ModelErrors
from titan.compat.agents.object_changes import States, View
from titan.compat.agents.outside_state import WANTS_STRICT, OutsideState, is_strict, note_loss
from titan.compat.agents.run_context import OtherParts, restorable_parts
from titan.compat.agents.tool_steps import Tool, ToolStep, check_left
from titan.compat.agents.unchanged import Reuse
from titan.compat.agents.usage_shares import durable_run, measured
from titan.compat.steps import adapters
from titan.errors import Conflict
from titan.limits import REPLAYED_ORDER_WAIT_S, TOOL_EVENTS_BYTES_MAX, TOOL_EVENTS_MAX
from titan.sdk import current, step

keep_released_name(globals())

# The conversation goes on after these, so they are results.
_ANSWERS: Final = (
    ModelRetry,
    ToolRetryError,
    ToolFailedError,
    ApprovalRequired,
    CallDeferred,
    SkipToolExecution,
)
RUN_MARK: Final = "+"  # ends the ID of a run, unless an older release has begun it
RUN: Final = contextvars.ContextVar["AgentRun | None"]("the innermost run", default=None)
WORKS: Final = contextvars.ContextVar[tuple["Work", ...]]("the calls around", default=())


class _LateUsage:
    """Whether work that a tool has left behind has added to an agent run's usage. A replay of the tool
    would start no such work."""

    def __init__(self, run: str) -> None:
        self._notes = AttemptNotes("late usage", run)
        self._is_noted = False

    def note(self) -> None:
        if not self._is_noted:
            self._is_noted = True
            self._notes.write(True)

    @functools.cached_property
    def was_noted(self) -> bool:
        """By an earlier attempt."""
        return bool(self._notes.latest())


class _Failures:
    """The errors of calls. One is recorded only when the agent goes on from it, because a hook has
    handled it. Otherwise a retry makes the call again, unless the task has gone on from the run's error."""

    def __init__(self, run: str, *, is_final: bool) -> None:
        self._of_run = AttemptNotes("agent error", run)
        self._final: dict[str, Outcome] = (is_final and self._of_run.latest()) or {}
        self._number = current().number
        self._unrecorded: dict[str, Outcome] = {}

    def note(self, call: str, outcome: Outcome) -> None:
        self._unrecorded[call] = outcome

    @property
    def is_pending(self) -> bool:
        """Whether the agent has not gone on from one."""
        return bool(self._unrecorded)

    async def record(self) -> None:
        while self._unrecorded:
            call, outcome = self._unrecorded.popitem()
            await self._step(call, self._number, outcome)

    def record_final(self) -> None:
        """The run has failed."""
        if self._unrecorded or self._number > 1:
            self._of_run.write(dict(self._unrecorded))

    async def earlier(self, call: str) -> Outcome | None:
        if call in self._final:
            return self._final[call]
        for number in range(1, self._number):
            with contextlib.suppress(_NotNoted):
                return await self._step(call, number, None)
        return None

    @staticmethod
    async def _step(call: str, attempt: int, outcome: Outcome | None) -> Outcome:
        async def failure() -> Any:
            if outcome is None:
                raise _NotNoted
            return outcome

        found: Outcome = await step("tool error", key=(call, attempt))(failure)
        return found


class _NotNoted(Exception):
    """Keeps a look for a step from recording it."""


class AgentRun:
    """One agent run of this attempt. `id` is the same in every attempt."""

    def __init__(self, id_: str, ctx: RunContext[Any], *, is_new: bool, strict: bool) -> None:
        self.id = id_
        self.is_new = is_new  # no earlier attempt has begun it
        self.is_released = not id_.endswith(RUN_MARK)  # its steps keep the keys of that release
        self.operations = Counter[str]()  # how many have begun, by their path
        self._is_cancelled = False
        self._given: dict[str, object] = {}  # see `watching`
        # It has to end with this error.
        self.error = adapters.begin_call(id_, name="an agent run", is_strict=strict or is_strict())
        adapters.note_agent_run(id_)
        self.model_errors = ModelErrors(id_)
        self.late_usage = _LateUsage(id_)
        self.failures = _Failures(id_, is_final=self.error is not None)
        self.progress = 0  # its requests that have begun, and its calls that have ended
        self.groups: Iterable[int] = ()  # of its newest stream: a list while that is live
        self.sandboxes = 0  # that are running; see `agent_sandbox.py`
        self.refusal: Conflict | None = None  # of a call in one
        self.ctx = ctx
        self.caller = current_call()
        self.path = id_  # a digest of the requests that the model has answered
        toolsets = ctx.agent.toolsets if ctx.agent else ()
        tools = [one for toolset in toolsets for one in getattr(toolset, "tools", {}).values()]
        modules = {getattr(one.function, "__module__", None) or "" for one in tools}
        modules.update(
            one for one in list(sys.modules) if one.startswith("pydantic_ai_")
        )  # plug-ins
        self._packages = {one.partition(".")[0] for one in modules} - {"pydantic_ai", "functools"}
        self.journal = self.new_journal()
        self.outside = OutsideState(inside=self.journal, packages=self._packages)

    def new_journal(self) -> Journal:
        """Usage is recorded by itself."""

        def special(one: object) -> States | None:
            if one is self._given:
                return [("reached", self._given | restorable_parts(self.ctx))]
            return () if one is usage or (self._given and isinstance(one, Model)) else None

        def look() -> View:
            ctx = self.ctx
            return View(
                (ctx.deps, ctx.pending_messages, ctx.metadata, self._given),
                packages=self._packages,
                special=special,
                reuse=reuse,
            )

        usage, reuse = self.ctx.usage, Reuse()
        return Journal(look)

    @contextlib.contextmanager
    def opened(self, ctx: RunContext[Any], *, strict: bool) -> Iterator[None]:
        """For as long as its calls can run."""
        self.ctx = ctx
        self.outside.include("agent", ctx.agent)
        self.outside.include("capabilities", ctx.root_capability)
        self.outside.include("workspace", getattr(ctx, "workspace", None))
        token, before = RUN.set(self), WANTS_STRICT.set(strict or WANTS_STRICT.get())
        try:
            with self.journal.opened(), self.outside.opened(), durable_run():
                yield
        finally:
            RUN.reset(token)
            WANTS_STRICT.reset(before)

    @contextlib.contextmanager
    def watching(self, key: str, given: object) -> Iterator[None]:
        """Changes to these arguments of a call are recorded like those to `deps`."""
        self._given[key] = given
        try:
            yield
        finally:
            del self._given[key]
            self.journal.look()

    def digest(self, messages: Sequence[ModelMessage]) -> str:
        """For the keys of its steps."""
        return conversation_digest(
            messages, is_released=self.is_released and not has_new_ids(messages)
        )

    def place_of(self, ctx: RunContext[Any]) -> str:
        """In the conversation. The parts of capabilities hold IDs that the model is not sent."""
        kinds = (part.part_kind for one in ctx.messages for part in one.parts)
        has_records = any(one.startswith(("capability", "instruction-")) for one in kinds)
        is_by_path = has_new_ids(ctx.messages) if self.is_released else has_records
        return f"{self.path} {ctx.run_step}" if is_by_path else self.digest(ctx.messages)

    def check_replayed(self, *, is_end: bool = False) -> None:
        """Raises `Conflict` if it has left out a step that had followed the model's last answer."""
        adapters.check_replayed(f"{self.path}/", *[self.path] * is_end)

    def note_cancellation(self) -> None:
        """A timeout can end a replay before it has repeated what the run had changed."""
        self._is_cancelled = True
        self.keep_cancellations()
        notes = AttemptNotes("agent cancelled", self.id)
        earlier = notes.latest() or 0
        if self.progress > earlier and (self.journal.has_changes() or self.outside.has_changes()):
            notes.write(self.progress)
        elif self.progress < earlier:
            why = "it was cancelled sooner than in an earlier attempt, which had changed variables"
            hint = "put the agent run and its timeout into one step; then start a new run"
            try:
                note_loss("an agent run", refusal("agent", why, hint=hint))
            except Conflict as error:  # the cancellation may replace it
                current()._note_if_refusal(error)
                raise

    def keep_cancellations(self) -> None:
        """Its steps may be cancelled before it or after it."""
        if self._is_cancelled:
            adapters.note_cancelled_call()

    def raise_refusal(self) -> None:
        """One that the code in a sandbox may have caught."""
        if self.refusal is not None:
            raise self.refusal

    def raise_kept_error(self) -> None:
        """The replay of a failed run ends where its records do."""
        if self.error is not None:
            raise self.error from self.error.__cause__

    def go_on(self) -> None:
        """Before a step that has no record."""
        self.raise_kept_error()
        if not self.is_new and self.ctx.deadline is not None:
            warn(
                "repeated_agent_work",
                "the timeout of a resumed agent run starts anew, so it may do more than before",
            )

    def watch_cancellation(self, ctx: RunContext[Any]) -> None:
        """pydantic-ai has no hook for `ctx.cancel()`, nor does it tell who has called it."""
        controller = vars(ctx).get("_cancellation")
        if controller is not None and "cancel" not in vars(controller):
            controller.cancel = functools.partial(self._cancel, controller.cancel)
            if from_tool := getattr(controller, "cancel_from_run_work", None):  # from 2.84 on
                controller.cancel_from_run_work = functools.partial(self._cancel, from_tool)

    def _cancel(self, cancel: Callable[[], None]) -> None:
        works = [one for one in WORKS.get() if one.call is not None]
        at = next((at for at, one in enumerate(works) if one.agent_run is self), None)
        if at is None:
            cancel()
            return
        for inner in works[at + 1 :]:
            if inner.call is not None:
                inner.call.obstacle = "it has cancelled the agent run of the tool around it"
        works[at].cancel_soon(cancel)


@dataclass
class Work:
    """A call of the user's code: of the tool `tool`, or else of an output function."""

    agent_run: AgentRun
    ctx: RunContext[Any]
    name: str
    key: tuple[Any, ...]
    tool: str | None
    _journal: Journal = field(init=False)
    events: list[Any] = field(default_factory=list)
    _has_run: bool = False
    _result: Any = None
    _error: BaseException | None = None
    call: Call | None = None  # while the user's code runs
    _loop: asyncio.AbstractEventLoop = field(default_factory=asyncio.get_running_loop)
    _has_cancelled: bool = False
    _is_interrupted: bool = False

    @property
    def _id(self) -> str:
        return hashlib.sha256(adapters.labelled(repr(self.key)).encode()).hexdigest()[:24]

    @property
    def _keeps_failure(self) -> bool:
        """Other calls can be made again under the same key."""
        return bool(self.tool) or self.name.startswith("output")

    async def once(self, work: Callable[..., Awaitable[Any]], /, *args: Any, **kwargs: Any) -> Any:
        """Runs `work`, which calls `run`, or replays it."""
        run, above = self.agent_run, current_call()
        self._journal = run.journal
        if run.sandboxes and above is run.caller:
            run.raise_refusal()
            await run.failures.record()  # its code has gone on from them
        with contextlib.ExitStack() as stack:
            if above is not run.caller:  # one of the run's tools calls another
                self._journal = run.new_journal()
                stack.enter_context(self._journal.opened())
            await self._journal.turn.acquire()  # so calls begin in the same order in every attempt
            if run.ctx.run_step != self.ctx.run_step:
                self._journal.next_round()
                run.outside.next_round()
            run.ctx = self.ctx
            try:
                recorded: Any = (
                    await run.failures.earlier(self._id) if self._keeps_failure else None
                )
                if recorded is None:
                    recorded = await step(self.name, key=self.key)(work, *args, **kwargs)
                if not self._has_run:
                    self._replay(recorded)
                elif not isinstance(recorded, Outcome):
                    self._result = recorded  # a stream is recorded as it is read
            except asyncio.CancelledError:
                run.keep_cancellations()
                raise
            except Conflict as error:
                if run.sandboxes and current()._note_if_refusal(error):
                    run.refusal = error
                raise
            finally:
                if not self._has_run:
                    self._journal.turn.release()
                if self._has_cancelled:
                    self.ctx.cancel()
        run.progress += above is run.caller and not self._has_cancelled
        if self._is_interrupted and not self._has_run:
            await asyncio.sleep(REPLAYED_ORDER_WAIT_S)  # until the cancellation arrives
            raise asyncio.CancelledError
        if self._error is not None:
            raise self._error
        return self._result

    def check_path(self) -> None:
        """Raises `Conflict` if an earlier attempt has made this call in another conversation."""
        run = self.agent_run
        if current_call() is run.caller:
            path = f"{run.path}/{path_of(self.ctx.run_step, self.name, *self.key[2:])[:12]}"
            is_lost = run.is_released and has_new_ids(self.ctx.messages)  # its key had random IDs
            adapters.step_must_follow(path, inputs="messages", after=[""] * is_lost)

    def note_event(self, event: object) -> None:
        """One beyond the limit shows that some are missing."""
        if len(self.events) <= TOOL_EVENTS_MAX:
            self.events.append(event)

    def _leave_unrecorded(self, outcome: Outcome) -> None:
        """Released programs rely on a deferring tool to start its work in this process again."""
        outside = outcome.outside or outcome
        is_lost = outcome.obstacle or outcome.loss or outside.obstacle or outside.loss
        is_lost = f"it {outcome.left.why}" if outcome.left else is_lost
        if isinstance(self._error, CallDeferred) and is_lost and not is_strict():
            warn(
                "repeated_agent_work",
                f"{self.name} defers its call, and runs again in each retry: {is_lost}",
            )
            raise self._error

    def cancel_soon(self, cancel: Callable[[], None]) -> None:
        """At the call's next `await`. If it ends without one, `once` cancels after it is recorded."""
        self._has_cancelled = True
        self._loop.call_soon_threadsafe(lambda: cancel() if self.call else None)

    async def run(self, handler: Callable[[], Awaitable[Any]]) -> Any:
        """Returns what to record."""
        self.agent_run.go_on()
        self.agent_run.model_errors.record()
        outside, has_failed = self.agent_run.outside, False
        files, tools = adapters.written_files(), _registered_tools(self.ctx)
        usage, on_late = self.ctx.usage, self.agent_run.late_usage.note
        with (
            files.watched(),
            outside.running(self._id, name=self.name) as beside,
            self._journal.running(self._id, name=self.name) as call,
            measured(usage, on_late=on_late) as share,
            adapters.watching_steps(
                functools.partial(
                    ToolStep, tool := Tool(call, beside, outside, usage, on_late, set())
                )
            ),
            (handover := Handover(tool.look_at)).watched(),
            self._watching_context(beside),
        ):
            self._has_run = True
            self._journal.turn.release()
            self.agent_run.watch_cancellation(self.ctx)
            self.call, token = call, WORKS.set((*WORKS.get(), self))
            try:
                self._result = await handler()
                if isinstance(self._result, GeneratorType):  # its code runs after the call
                    self._result = _read_in(contextvars.copy_context(), self._result)
            except _ANSWERS as error:
                has_failed = isinstance(error, ModelRetry) and self.ctx.last_attempt
                self._error = error
            except asyncio.CancelledError as error:
                if not self._has_cancelled:
                    raise
                self._error, self._is_interrupted = error, True
            except Exception as error:
                self._error, has_failed = error, True
            finally:
                self.call = None
                WORKS.reset(token)
        if not share.is_exact:
            call.obstacle = (
                "its share of the usage is unknown (start threads with asyncio.to_thread, give all"
                " concurrent runs TitanDurability, and add details with usage.incr)"
            )
        if self.tool and (added := _registered_tools(self.ctx) - tools):
            call.obstacle = f"it has added the tool {min(added)}; select tools by deps instead"
        outcome, is_plain = self._journal.outcome(call, self._error or self._result)
        if self._error is not None:
            outcome.has_raised, outcome.cause = True, adapters.dump_cause(self._error)
        outcome.usage, outcome.outside = share.own, outside.outcome(beside)
        outcome.files, outcome.left = tuple(files.changes), handover.left
        outcome.events = self._dump_events(has_changes=bool(call.changes or outcome.outside))
        self._leave_unrecorded(outcome)
        if has_failed and self._error is not None:
            if self._keeps_failure:
                self.agent_run.failures.note(self._id, outcome)
            raise self._error
        if self._has_cancelled:
            outcome.has_cancelled, outcome.is_interrupted = True, self._is_interrupted
            return outcome
        is_one_call = share.is_exact and share.own == RunUsage(tool_calls=1) and not self._error
        is_plain &= outcome.outside is None and not (outcome.files or outcome.left or self.events)
        is_stream = isinstance(self._result, Iterator) and not (call.changes or outcome.left)
        return self._result if self.tool and is_one_call and (is_plain or is_stream) else outcome

    @contextlib.contextmanager
    def _watching_context(self, call: Call) -> Iterator[None]:
        parts = self.tool and OtherParts(self.ctx, is_restored=self._journal.watches)
        yield
        if parts and (changed := parts.changed()):
            call.obstacle = f"it has changed {changed}; do that in a hook before the request"

    def _dump_events(self, *, has_changes: bool) -> bytes | None:
        """What a listener has changed meanwhile is recorded with the call, and must not happen twice."""
        events, root = self.events, self.ctx.root_capability
        if len(events) > TOOL_EVENTS_MAX:
            return None
        unread = set(map(id, self.ctx._event_stream_buffer or ()))
        read = [one for one in events if id(one) not in unread]
        is_heard = any(root and root.listens_to(one) and not _is_immediate(one) for one in read)
        if has_changes and (
            is_heard or (read and getattr(self.ctx.agent, "event_stream_handler", None))
        ):
            return None
        with contextlib.suppress(Exception):  # each class refuses in its own way
            data = pickle.dumps(events) if events else b""
            is_refused = len(data) > TOOL_EVENTS_BYTES_MAX or (data and adapters.holds_secret(data))
            return None if is_refused else data
        return None

    def _emit_again(self, data: bytes | None) -> None:
        if data is None:
            note_loss(self.name, refusal(self.name, "its events cannot be emitted again"))
        for event in current()._moved(pickle.loads(data)) if data else ():  # noqa: S301 - its own
            self.ctx._emit_event(event)
            if _is_immediate(event):
                heard: Any = asyncio.Event()
                self.ctx._pending_immediate_dispatches[id(event)] = [heard]
                heard.set()

    def _replay(self, recorded: object) -> None:
        if self.agent_run.late_usage.was_noted:
            raise Conflict(
                f"step {self.name!r} cannot be replayed: usage was added after a tool had returned",
                hint="let each tool wait for the tasks and threads that it starts; then start a new run",
                reason="step_not_replayable",
            )
        changed = recorded.outside if isinstance(recorded, Outcome) else None
        if isinstance(recorded, Outcome):
            is_kept = "pickled" in recorded.obstacle + (changed or recorded).obstacle
            check_left(recorded.left, name=self.name, is_kept=is_kept)
        self.agent_run.outside.replay(self._id, changed, name=self.name)
        self._result = current()._moved(self._journal.replay(self._id, recorded, name=self.name))
        if not isinstance(recorded, Outcome):
            self.ctx.usage.incr(RunUsage(tool_calls=int(bool(self.tool))))
            return
        adapters.written_files().repeat(recorded.files)
        self._emit_again(recorded.events)
        self.ctx.usage.incr(recorded.usage)
        self._has_cancelled, self._is_interrupted = recorded.has_cancelled, recorded.is_interrupted
        if recorded.has_raised:
            self._error = adapters.with_cause(self._result, recorded.cause)
            if isinstance(self._error, ToolRetryError) and self.tool and self.ctx.tool_manager:
                self.ctx.tool_manager.failed_tools.add(self.tool)  # it counts toward `retries`


def _is_immediate(event: object) -> bool:
    """Whether its listeners run inside the call that emits it."""
    return getattr(event, "event_dispatch", "") == "immediate"


def _read_in(context: contextvars.Context, items: Iterator[Any]) -> Iterator[Any]:
    end = object()
    while (item := context.run(next, items, end)) is not end:
        yield item


def _registered_tools(ctx: RunContext[Any]) -> set[str]:
    """The names in the run's toolsets of functions, whether or not the model is offered them."""
    toolsets: list[object] = []
    if ctx.tool_manager:
        ctx.tool_manager.toolset.apply(toolsets.append)
    return {
        name for one in toolsets if isinstance(one, FunctionToolset) for name in list(one.tools)
    }


def run_of(ctx: RunContext[Any], runs: Mapping[str | None, AgentRun]) -> AgentRun | None:
    """None inside a tool, whose record covers what happens there."""
    run = runs.get(ctx.run_id)
    return run if run and not run.is_released and current_call() is run.caller else None
