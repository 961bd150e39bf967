"""Durable pydantic-ai agents: each model request, tool call and output function is a step of the job.

    agent = Agent("openai:gpt-5", capabilities=[TitanDurability(strict=True)])

A step's key is its agent run and the conversation so far, without the timestamps and ids that differ
between attempts. Outside a job, the agent behaves as it does without the capability.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import functools
import sys
import uuid
import weakref
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any, Final

from pydantic_ai import RunContext, _output
from pydantic_ai._run_context import get_current_run_context
from pydantic_ai._system_prompt import SystemPromptRunner
from pydantic_ai._uuid import uuid7
from pydantic_ai.capabilities import AbstractCapability, BatchModelRequests, CapabilityOrdering
from pydantic_ai.durable_exec import _capability_operation
from pydantic_ai.in_flight import InFlightRegistry
from pydantic_ai.messages import ToolCallPart
from pydantic_ai.models import Model, ModelRequestContext
from pydantic_ai.output import OutputContext
from pydantic_ai.tools import ToolDefinition

from titan.common.singletons import singleton
from titan.common.user_log import warn
from titan.compat.agents import keep_released_name
from titan.compat.agents.agent_clock import with_recorded_times
from titan.compat.agents.agent_decisions import record_decisions
from titan.compat.agents.agent_keys import comparable, path_of
from titan.compat.agents.agent_model import DurableModel, record_compactions
from titan.compat.agents.agent_sandbox import is_repeatable, run_code
from titan.compat.agents.agent_times import keep_times
from titan.compat.agents.agent_validation import record_validations
from titan.compat.agents.agent_work import RUN_MARK, WORKS, AgentRun, Work
from titan.compat.agents.call_journal import current_call
from titan.compat.agents.left_work import note_work
from titan.compat.agents.open_calls import OpenCall
from titan.compat.agents.outside_state import is_strict
from titan.compat.agents.stream_groups import record_groups
from titan.compat.steps import adapters
from titan.errors import Conflict, UserError
from titan.integrations import pydantic_ai as public
from titan.sdk import current, step

keep_released_name(globals())

_BEGUN: Final[dict[str, str]] = {}  # the IDs of runs by their `run_id`, until `for_run`
_NEW: Final[set[str]] = set()  # the IDs that this attempt has made, until `for_run`
_RUNS: Final = weakref.WeakValueDictionary[str | None, "AgentRun"]()  # by `run_id`


@dataclass
class TitanDurability(public.TitanDurability):
    """Records an agent's model responses, and what its tools and output functions return and change in
    `deps`, so that a retry of the job reuses them.

    Each response is charged to the run's budget as `tokens`, and as `microusd` (millionths of a dollar)
    if pydantic-ai knows the model's price.

    With `strict`, a retry fails if it cannot restore a variable that a tool has changed. Otherwise it
    only warns, unless the job has edition 2 or futures.
    """

    _run: AgentRun | None = None  # None outside a job, or "" in a pickle of an older release
    strict: bool = field(default=False, kw_only=True)

    def get_ordering(self) -> CapabilityOrdering:
        """Batched requests would pass by a model wrapper inside theirs, and the step of a background
        tool must hold its work, not its start."""
        plugin = sys.modules.get("pydantic_ai_harness.background_tools")
        around = [plugin.BackgroundTools] if plugin else []
        return CapabilityOrdering(wraps=[BatchModelRequests], wrapped_by=around)

    async def _get_default_run_id_for_inputs(self, get_inputs: Any) -> str | None:
        """The same in every attempt: tools and capabilities keep their state under it."""
        try:
            current()
            name, given = get_inputs.func.__self__.name, get_inputs()
        except (UserError, AttributeError):
            return None
        run = await step(name or "agent", _new_run, given["prompt"], given["deps"])
        run_id = str(uuid.UUID(run.removesuffix(RUN_MARK)[::-1]))
        if any(one.run_id == run_id for one in given["messages"]):  # the program has stored them
            run_id = str(uuid7())
        _BEGUN[run_id] = run
        return run_id

    def get_default_conversation_id(self, run_id: str) -> str | None:
        """The same in every attempt, like `run_id`."""
        return str(uuid.UUID(int=uuid.UUID(run_id).int ^ 1)) if run_id in _BEGUN else None

    async def for_run(self, ctx: RunContext[Any]) -> AbstractCapability[Any]:
        """Identifies the agent run by its prompt and dependencies, before tools can change them."""
        try:
            current()
        except UserError:
            return self
        name = ctx.agent.name if ctx.agent else None
        # Concurrent runs may differ only in `deps`, and must not get each other's results.
        id_ = _BEGUN.pop(ctx.run_id or "", "")
        id_ = id_ or await step(name or "agent", _new_run, ctx.prompt, ctx.deps)
        _install()
        run = _RUNS[ctx.run_id] = AgentRun(id_, ctx, is_new=id_ in _NEW, strict=self.strict)
        _NEW.discard(id_)
        bound = copy.copy(self)
        bound._run = run
        return bound

    async def wrap_run(self, ctx: RunContext[Any], *, handler: Any) -> Any:
        """Watches `deps` during the run, and keeps an error that the task goes on from."""
        if not (run := self._run):
            return await handler()
        call = OpenCall(run.id, is_strict=self.strict or is_strict())
        try:
            with run.opened(ctx, strict=self.strict):
                result = await handler()
        except asyncio.CancelledError:
            call.give_up()
            run.note_cancellation()
            raise
        except Exception as error:
            call.give_up()
            if current()._note_if_refusal(error):
                raise
            run.raise_kept_error()
            if not run.failures.is_pending:  # which cancels the tools beside it
                with contextlib.suppress(Conflict):  # the task cannot complete after it
                    run.check_replayed(is_end=True)
            run.failures.record_final()
            adapters.note_failed_call(run.id, error)
            raise
        run.raise_kept_error()
        run.check_replayed(is_end=True)
        run.model_errors.record()
        await run.failures.record()
        call.finish(has_record=False)
        keep_times(result.new_messages(), run=run.id)
        return result

    def get_wrapper_model(self, model: Model) -> Model | None:
        """Makes the model's requests steps."""
        return DurableModel(model, run=self._run) if self._run else None

    async def wrap_tool_execute(
        self,
        ctx: RunContext[Any],
        *,
        call: ToolCallPart,
        tool_def: ToolDefinition,
        args: Any,
        handler: Any,
    ) -> Any:
        """Makes the tool call a step. One that fails the run is repeated in the next attempt."""
        if not self._run:
            return await handler(args)
        if is_repeatable(call.tool_name, run=self._run, ctx=ctx):
            return await run_code(lambda: handler(args), run=self._run)
        key = self._run.id, self._run.place_of(ctx), call.tool_call_id, call.args_as_json_str()
        work = Work(self._run, ctx, f"tool {call.tool_name}", key, tool=call.tool_name)
        tools = (ctx.tool_manager and ctx.tool_manager.tools) or {}
        for name, one in tools.items():  # toolsets can be given to a run, or change during it
            self._run.outside.include(f"tool {name}", one.toolset)

        async def execute(**_shown: Any) -> Any:  # recorded steps refer to it by name
            work.check_path()
            return await work.run(lambda: handler(args))

        return await work.once(execute, **args)

    async def wrap_output_process(
        self, ctx: RunContext[Any], *, output_context: OutputContext, output: Any, handler: Any
    ) -> Any:
        """Makes the output function and validators a step, except for a stream's partial output."""
        if not self._run or ctx.partial_output:
            return await handler(output)
        if (call := current_call()) and call.journal is self._run.journal:
            call.obstacle = "it has submitted the run's output; use an output function instead"
        processor = getattr(output_context, "_titan_processor", None)
        has_code = output_context.has_function or _is_action(processor, output)
        if not has_code and not getattr(ctx.agent, "_output_validators", True):
            return await handler(output)
        self._run.outside.include(f"output {ctx.tool_name}", processor)  # a run can have its own
        asked = output_context.tool_call
        key = self._run.id, self._run.place_of(ctx), asked and asked.tool_call_id
        name = f"output {output_context.function_name or ''}".strip()
        work = Work(self._run, ctx, name, key, tool=None)

        async def process(_shown: Any) -> Any:
            work.check_path()
            return await work.run(lambda: handler(output))

        return await work.once(process, output)


TitanDurability.__module__ = __spec__.name  # a pickle must find this class, not the public one


@singleton
def _install() -> None:
    """pydantic-ai has no public hooks for events, `@durable_operation` and prompt functions."""
    publish, operate = RunContext._publish_event, _capability_operation._call_durable_operation

    prompt = SystemPromptRunner.run

    async def run_prompt(runner: Any, run_context: RunContext[Any]) -> Any:
        text = await prompt(runner, run_context)
        if (run := _RUNS.get(run_context.run_id)) is None or not isinstance(text, str):
            return text
        place = run.id, run_context.run_step
        return await with_recorded_times(text, function=runner.function, place=place)

    async def publish_event(ctx: RunContext[Any], event: Any) -> None:
        for work in WORKS.get():
            if work.call and work.ctx._event_stream_buffer is ctx._event_stream_buffer:
                work.note_event(event)
        await publish(ctx, event)

    async def call_operation(marker: Any, owner: Any, args: Any, kwargs: Any) -> Any:
        usual, given = (
            functools.partial(operate, marker, owner, args, kwargs),
            [*args, *kwargs.values()],
        )
        ctx = next((one for one in given if isinstance(one, RunContext)), get_current_run_context())
        run = _RUNS.get(ctx.run_id) if ctx else None
        if ctx is None or run is None or current_call() is not run.caller:
            return await usual()  # a tool's record covers it
        name = f"operation {marker.name}"
        if marker.function.__name__.startswith("wrap_") and any(map(callable, given)):
            warn(
                "repeated_agent_work",
                f"{name} wraps other steps, so a retry runs it again; put its effects into a step",
            )
            return await usual()
        run.outside.include(f"capability {owner.id}", owner)
        path = path_of(run.id, owner.id, ctx.run_step, ctx.tool_call_id, name)
        key = path, current()._digest_of_inputs(*comparable(given), *kwargs)
        return await _operate(Work(run, ctx, name, key, tool=None), usual, given)

    record_decisions(_RUNS)
    record_validations(_RUNS)
    record_compactions()
    record_groups(_RUNS)
    _watch_in_flight()
    for kind in ("Object", "Union", "TextFunction"):
        _mark_contexts(getattr(_output, f"{kind}OutputProcessor"))
    setattr(SystemPromptRunner, "run", run_prompt)  # noqa: B010
    setattr(RunContext, "_publish_event", publish_event)  # noqa: B010
    vars(_capability_operation).update(_call_durable_operation=call_operation)


def _is_action(processor: Any, output: object) -> bool:
    """Whether the model has picked one of `Choices` that is called."""
    members = getattr(processor, "_processors", {"": processor}).values()
    choices = filter(None, (getattr(one, "_choice_values", None) for one in members))
    return isinstance(output, str | int) and any(callable(one.get(output)) for one in choices)


def _mark_contexts(kind: Any) -> None:
    """The context of an output hook does not lead to the output's code."""
    usual = kind.get_output_context

    def marked(processor: Any, *args: Any, **how: Any) -> Any:
        vars(context := usual(processor, *args, **how))["_titan_processor"] = processor
        return context

    kind.get_output_context = marked


def _watch_in_flight() -> None:
    usual = InFlightRegistry._add

    def add(registry: InFlightRegistry, work: Any) -> None:
        usual(registry, work)
        note_work(f"in-flight work of kind {work.kind!r}", is_over=lambda: work.state != "running")

    setattr(InFlightRegistry, "_add", add)  # noqa: B010


async def _operate(work: Work, usual: Callable[[], Awaitable[Any]], given: list[Any]) -> Any:
    """Concurrent operations may begin in any order, but a new one cannot take a recorded one's place."""
    run, (path, inputs) = work.agent_run, work.key
    number = run.operations[path]
    run.operations[path] += 1
    run.outside.include(f"callbacks {path} {inputs}", [*filter(callable, given)] or None)

    async def operation() -> Any:
        earlier = (f"{path}.{one}" for one in range(number))
        adapters.step_must_follow(f"{path}.{number}", inputs="arguments", after=earlier)
        return await work.run(usual)

    if not any(isinstance(one, ModelRequestContext) for one in given):
        return await work.once(operation)
    data = [one.messages if isinstance(one, RunContext) else one for one in given]
    with run.watching(f"{path}.{number}", data):
        return await work.once(operation)


async def _new_run(prompt: object, deps: object) -> str:  # noqa: ARG001 - they identify the step
    _NEW.add(id_ := uuid7().hex[::-1] + RUN_MARK)  # its beginning must be random
    return id_
