"""Titan as an engine of pydantic-ai's durable execution API. It uses only the framework's public names.

An agent run begins with a step that gives it a token. Each of the framework's durable operations is then
a step, whose key is that token and its place in the run. No step compares `deps` or the conversation
again, so a turn costs the same however large they are.

Recorded steps name the functions and classes of this module, so they cannot move to another.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import dataclasses
import uuid
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, ClassVar

from pydantic_ai import RunContext, durable_exec
from pydantic_ai.agent import AbstractAgent, EventStreamHandler
from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.messages import ModelMessage, ModelResponse
from pydantic_ai.models import Model
from pydantic_ai.tools import ToolDefinition
from pydantic_ai.toolsets import AbstractToolset, ToolsetTool, WrapperToolset

from titan.common.singletons import per_attempt
from titan.errors import Conflict, UserError
from titan.integrations.in_job import is_in_job
from titan.integrations.pydantic_events import Events, heard_events
from titan.integrations.pydantic_messages import add_prompt, add_response, add_tool_outcome
from titan.sdk import current, step

_Body = Callable[[], Awaitable[Any]]
_StateOf = Callable[[Any], object] | None
_Prices = Mapping[str, tuple[float, float]]


class TitanDurability(durable_exec.BaseDurabilityCapability[Any]):
    """Records an agent's model responses and tool results, so that a retry of the job reuses them.

    Each response is charged to the run's budget as `tokens`, and as `microusd` (millionths of a dollar).
    `prices` maps the name of a model that pydantic-ai has no price for to its dollars per million input
    and output tokens. Outside a job, nothing is recorded.

    `state` gets the run's `deps` and returns the object that tools change. That object is recorded with
    each tool call and restored in place, and tools then run one at a time. `event_stream_handler` gets
    the model's tokens as they arrive. `models` registers further `Model` objects that a run may use.
    `name` replaces the agent's name in its steps.

    With `replay_events`, the handler also gets the recorded events of replayed steps. That is the
    default in a generator task, whose stream begins anew in each attempt.

    `strict` has no effect.
    """

    engine_spec: ClassVar = durable_exec.DurabilityEngineSpec(
        engine_name="Titan",
        durable_unit_noun="step",
        durable_container_noun="job",
        # The framework does not wrap these, so their tools would run again in every retry.
        unsupported_runtime_toolset_kinds=frozenset({"function", "mcp", "dynamic"}),
        nondeterminism_error_types=(Conflict,),
    )
    _events: Events | None = None

    def __init__(
        self,
        *,
        state: Callable[[Any], object] | None = None,
        event_stream_handler: EventStreamHandler[Any] | None = None,
        models: Mapping[str, Model] | None = None,
        name: str | None = None,
        replay_events: bool | None = None,
        prices: Mapping[str, tuple[float, float]] | None = None,
        strict: bool = False,
        **options: Any,
    ) -> None:
        if state is not None and not callable(state):
            raise UserError(
                f"state must be a function of deps, not a {type(state).__name__}",
                hint="write state=lambda deps: deps.cart",
            )
        if event_stream_handler is not None:
            self._events = Events(event_stream_handler, replays=replay_events)
        super().__init__(event_stream_handler=self._events, models=models, name=name, **options)
        self._state_of, self._prices = state, prices or {}

    @property
    def in_durable_context(self) -> bool:
        """Tell whether the agent runs in a job."""
        return is_in_job()

    def get_durable_operation_backend(self) -> _Steps:
        """Return the backend that makes each operation a step."""
        return _Steps(self.name, state_of=self._state_of, events=self._events, prices=self._prices)

    def for_agent(self, agent: AbstractAgent[Any, Any]) -> AbstractCapability[Any]:
        """Bind to an agent. It needs no unique name, because its runs have tokens."""
        named = copy.copy(self)
        named.name = self.name or agent.name or "agent"
        return super(TitanDurability, named).for_agent(agent)

    def get_default_run_id(self) -> str | None:
        """Return the same ID in every attempt, since capabilities keep their data under it."""
        return (
            step(f"{self.name} run ID", files=())._interchangeable()(_new_id)
            if is_in_job()
            else None
        )

    def get_default_conversation_id(self, run_id: str) -> str | None:
        """Return the same ID in every attempt."""
        return durable_exec.conversation_id_from_run_id(run_id) if is_in_job() else None

    async def for_run(self, ctx: RunContext[Any]) -> AbstractCapability[Any]:
        """Identify the run by its inputs, so that concurrent runs may begin in any order."""
        if self._state_of is not None:
            _check_state(self._state_of(ctx.deps))
        if is_in_job():
            key = current()._key_of_inputs(ctx.prompt, _texts_of(ctx.messages), ctx.deps)
            token = await step(self.name, key=key)(_begin_run, ctx.prompt)
            _tokens(current().attempt)[ctx.run_id] = token
        return self

    async def wrap_run(self, ctx: RunContext[Any], *, handler: Any) -> Any:
        """Keep replayed work out of the framework's traces and metrics."""
        with durable_exec.replay_scope():
            return await super().wrap_run(ctx, handler=handler)

    async def prepare_tools(
        self, ctx: RunContext[Any], tool_defs: list[ToolDefinition]
    ) -> list[ToolDefinition]:
        """Run tools one at a time if there is state, so that no record holds half of a tool's work."""
        tools = await super().prepare_tools(ctx, tool_defs)
        if self._state_of is None:
            return tools
        return [dataclasses.replace(tool, sequential=True) for tool in tools]

    def get_wrapper_toolset(self, toolset: AbstractToolset[Any]) -> AbstractToolset[Any]:
        """Also record the calls of custom toolset classes, which the framework leaves alone."""

        def recorded(leaf: AbstractToolset[Any]) -> AbstractToolset[Any]:
            is_built_in = type(leaf).__module__.partition(".")[0] == "pydantic_ai"
            return leaf if is_built_in else _CustomToolset(leaf, self._state_of)

        wrapped = super().get_wrapper_toolset(toolset) or toolset
        return wrapped.visit_and_replace(recorded) if is_in_job() else wrapped


@dataclasses.dataclass
class _CustomToolset(WrapperToolset[Any]):
    state_of: _StateOf

    async def call_tool(
        self, name: str, tool_args: dict[str, Any], ctx: RunContext[Any], tool: ToolsetTool[Any]
    ) -> Any:
        async def call() -> Any:
            return await self.wrapped.call_tool(name, tool_args, ctx, tool)

        async def recorded() -> Any:
            result = await call()
            current().add_message("tool_result", result, name=name, arguments=tool_args)
            return result

        if tool.tool_def.durable is False:
            return await call()
        return await _step(
            f"tool {name}", recorded, ctx=ctx, shown=tool_args, state_of=self.state_of
        )


class _AllParameters:
    """Passes an operation's parameters to `execute` as its cache key."""

    def project(self, params: object) -> tuple[object, ...]:
        return (params,)


class _Steps(durable_exec.JournalCallableOperationBackend[dict[str, Any]]):
    def __init__(
        self, agent_name: str, *, state_of: _StateOf, events: Events | None, prices: _Prices
    ) -> None:
        config = durable_exec.RoleBasedOperationConfig[dict[str, Any]]
        super().__init__(
            agent_name=agent_name, config=config(model={}, event={}, capability={}, tool={})
        )
        self._state_of, self._events, self._prices = state_of, events, prices

    def bind(self, operation: durable_exec.DurableOperation[Any, Any, Any]) -> Any:
        return super().bind(dataclasses.replace(operation, cache_identity=_AllParameters()))

    def execution_attempt(self) -> int:
        return current().number

    async def execute(
        self, *, operation_id: object, name: str, body: _Body, cache_key: tuple[Any, ...], **_: Any
    ) -> object:
        (params,) = cache_key
        ctx = getattr(params, "ctx", None) or getattr(params, "run_context", None)
        events = self._events if self._events and self._events.are_replayed() else None
        match operation_id:
            case durable_exec.ModelRequestId(model_name=model):
                newest = {"messages": _texts_of(params.messages[-1:])}
                return await _step(
                    f"model {model}",
                    lambda: _paid(body, prices=self._prices),
                    ctx=ctx,
                    shown=newest,
                    events=events,
                )
            case durable_exec.ModelCompactMessagesId():
                return await _step(name, lambda: _paid(body, prices=self._prices), ctx=ctx)
            case durable_exec.ToolsetCallToolId():
                name, shown = f"tool {params.name}", params.tool_args
                return await _step(
                    name,
                    lambda: _tool(params.name, body, arguments=params.tool_args),
                    ctx=ctx,
                    shown=shown,
                    state_of=self._state_of,
                )
            case durable_exec.EventStreamHandlerId():
                event = params.event.event_kind, getattr(params.event, "tool_call_id", None)
                return await _step(name, body, ctx=ctx, key=event, repeats=events is not None)
        return await _step(name, body, ctx=ctx, key=_plain_data(getattr(params, "arguments", None)))


class _Record:
    """The value of an operation's step. Recorded steps refer to this class by name."""

    _fields = ("result",)  # what its preview shows
    events: Sequence[Any] = ()  # of a model's stream, if a replay is to deliver them

    def __init__(self, result: object, state: object) -> None:
        self.result, self.state = result, state


async def _step(
    name: str,
    body: _Body,
    *,
    ctx: RunContext[Any] | None,
    key: object = None,
    shown: dict[str, Any] | None = None,
    state_of: _StateOf = None,
    events: Events | None = None,
    repeats: bool = False,
) -> Any:
    """Run or replay one operation. `shown` is the input in its preview.

    A replay delivers the operation's `events` again, or with `repeats`, calls its body again.
    """
    has_run = False

    def state() -> object:
        return state_of(ctx.deps) if state_of and ctx else None

    async def operation(**_shown: Any) -> _Record:  # recorded steps refer to it by name
        nonlocal has_run
        has_run = True
        with heard_events(is_wanted=events is not None) as heard:
            made = _Record(await body(), state())
        if heard:
            made.events = heard
        return made

    async def replay(recorded: _Record) -> None:
        if repeats:
            await body()
        elif events and ctx and recorded.events:
            await events.deliver(ctx, recorded.events)

    if ctx is not None:
        token = _tokens(current().attempt).get(ctx.run_id, ctx.run_id)
        key = token, ctx.run_step, ctx.tool_call_id, key
    record = await step(name, key=[key])._with_replay(operation, shown or {}, on_replay=replay)
    if not has_run and record.state is not None:
        _restore(state(), recorded=record.state)
    durable_exec.record_durable_unit(executed=has_run)
    return record.result


async def _paid(request: _Body, *, prices: _Prices) -> object:
    """Charge a response together with its record, so that no crash makes the job pay twice."""
    result = await request()
    response = result if isinstance(result, ModelResponse) else result.response
    units, unpriced = _cost_of(response, prices=prices)
    is_limited = bool(unpriced) and await asyncio.to_thread(_has_dollar_budget, current().attempt)
    if is_limited:
        raise UserError(
            f"the budget limits microusd, but the price of the model {unpriced[0]!r} is unknown",
            hint=f"give TitanDurability prices={{{unpriced[0]!r}: (INPUT, OUTPUT)}}, "
            "in dollars per million tokens",
        )
    current()._spend_with_step(units)
    add_response(response)
    return result


def _cost_of(response: ModelResponse, *, prices: _Prices) -> tuple[dict[str, int], list[str]]:
    """Return the units that a response spends from the run's budgets, and its models without a price."""
    price = response.usage.cost  # what the provider has billed, if it says so
    if price is None and response.model_name:
        with contextlib.suppress(LookupError, ValueError):  # its price or usage is unknown
            price = response.cost().total_price
    rejected = response.failed_attempts or ()
    used = [(one.model_name, one.usage, one.usage.cost) for one in rejected if one.usage]
    units, unpriced = {"tokens": 0, "microusd": 0}, []
    for name, usage, cost in [(response.model_name or "", response.usage, price), *used]:
        units["tokens"] += usage.total_tokens
        if cost is not None:
            units["microusd"] += round(cost * 1_000_000)
        elif own := prices.get(name):
            units["microusd"] += round(usage.input_tokens * own[0] + usage.output_tokens * own[1])
        elif usage.total_tokens:
            unpriced.append(name)
    return {unit: amount for unit, amount in units.items() if amount}, unpriced


@per_attempt
def _has_dollar_budget(_attempt: int) -> bool:
    return current()._is_limited("microusd")


async def _tool(name: str, call: _Body, *, arguments: object) -> object:
    add_tool_outcome(name, outcome := await call(), arguments=arguments)
    return outcome


def _new_id() -> str:
    return str(uuid.uuid4())


async def _begin_run(prompt: object) -> str:
    add_prompt(prompt)
    return _new_id()


@per_attempt
def _tokens(_attempt: int) -> dict[str | None, str]:
    """Map each `run_id` to its token. Each entry stands for a step, and steps are limited."""
    return {}


def _texts_of(messages: Sequence[ModelMessage]) -> list[object]:
    """Return what the messages say, without the times and IDs that differ between attempts."""
    parts = (part for message in messages for part in message.parts)
    return [_plain_data(getattr(part, "content", getattr(part, "args", None))) for part in parts]


def _plain_data(value: object) -> object:
    """Return the numbers, strings, lists and dictionaries in a value, with None for other objects."""
    if isinstance(value, dict):
        return {str(key): _plain_data(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_plain_data(item) for item in value]
    return value if isinstance(value, str | int | float) else None


def _check_state(state: object) -> None:
    """Refuse before the first tool, rather than in a retry, what `_restore` cannot change."""
    if isinstance(state, dict | list | set):
        return
    if type(state).__new__ is not object.__new__ or type(state) is object:
        raise UserError(
            f"an agent's state cannot be restored in place if it is a {type(state).__name__}",
            hint="keep it in a dictionary, list, set, data class or pydantic model",
        )


def _restore(state: Any, *, recorded: Any) -> None:
    """Give the state its recorded contents in place, because the program holds references to it."""
    if isinstance(state, list):
        state[:] = recorded
    elif isinstance(state, dict | set):
        state.clear()
        state.update(recorded)
    attributes = _attributes_of(recorded)
    if (
        state.__class__.__getstate__ is object.__getstate__
    ):  # otherwise the class may leave some out
        for name in _attributes_of(state).keys() - attributes.keys():
            object.__delattr__(state, name)
    for name, value in attributes.items():
        object.__setattr__(state, name, value)


def _attributes_of(value: object) -> dict[str, Any]:
    found: Any = object.__getstate__(value)
    variables, slots = found if isinstance(found, tuple) else (found, {})
    return {**(variables or {}), **slots}
