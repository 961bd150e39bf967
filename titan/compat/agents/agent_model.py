"""The model of a durable pydantic-ai agent: each request is a step, and is charged to the budget."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import hashlib
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Any

from pydantic_ai import RunContext
from pydantic_ai.capabilities import _native_compaction
from pydantic_ai.messages import ModelMessage, ModelResponse
from pydantic_ai.models import Model, ModelRequestContext, ModelRequestParameters, StreamedResponse
from pydantic_ai.models.test import TestModel
from pydantic_ai.models.wrapper import WrapperModel
from pydantic_ai.settings import ModelSettings

from titan.compat.agents import keep_released_name
from titan.compat.agents.agent_work import RUN, AgentRun
from titan.compat.agents.call_journal import current_call
from titan.compat.agents.model_memory import RequestMemory, StreamMemory
from titan.compat.agents.model_streams import LeftStream, Listener, Streamed, is_partial, replayed
from titan.compat.steps import adapters
from titan.integrations.pydantic_ai import cost_of
from titan.sdk import current, step

keep_released_name(globals())


class _Unfinished(Exception):
    """A stream was left before its end, so there is no response to record."""


class DurableModel(WrapperModel):
    """Of one agent run."""

    def __init__(self, wrapped: Model, *, run: AgentRun) -> None:
        super().__init__(wrapped)
        self._titan_run = run

    def _step(
        self,
        messages: Sequence[ModelMessage],
        parameters: ModelRequestParameters,
        *,
        is_stream: bool = False,
    ) -> Any:
        if isinstance(model := self.wrapped, TestModel):  # as its skipped code would
            model.last_model_request_parameters = model.prepare_request(None, parameters)[1]
        tools = sorted(tool.name for tool in (*parameters.function_tools, *parameters.output_tools))
        run, name = self._titan_run, f"model {self.model_name}"
        key, path = (run.id, run.digest(messages), tools), run.path
        is_own = current_call() is run.caller  # a replay skips the requests of tools

        async def keyed(respond: Callable[..., Awaitable[Any]], *shown: Any) -> Any:
            request = run.model_errors.next_at(f"{path} {name}") if is_own else ""
            model = self.wrapped if is_own and not is_stream else None
            memory = RequestMemory(run, request, name=name, model=model)

            @functools.wraps(respond)
            async def on_path(*_shown: Any) -> Any:
                try:
                    run.model_errors.raise_earlier(request, name=name)
                    run.go_on()
                except Exception:
                    memory.replay()
                    raise
                if not is_own:
                    return await respond()
                run.check_replayed()
                adapters.step_must_follow(path, inputs="instructions, messages, tools or model")
                try:
                    with memory.watched():
                        answer = await respond()
                except Exception as error:
                    if not isinstance(error, _Unfinished):
                        run.model_errors.note(request, error)
                    raise
                run.model_errors.record()
                return answer

            # Recorded steps refer to it by this name.
            on_path.__module__ = "titan.integrations.pydantic_ai"
            on_path.__qualname__ = f"_{respond.__qualname__}"
            if is_own:
                await run.failures.record()
            try:
                response = await step(name, key=key)(on_path, *shown)
            except asyncio.CancelledError:
                run.keep_cancellations()
                memory.replay()
                raise
            if is_own:
                memory.replay()
                run.path = hashlib.sha256(repr((path, name, key)).encode()).hexdigest()[:32]
            return response

        return keyed

    async def request(
        self,
        messages: list[ModelMessage],
        model_settings: ModelSettings | None,
        model_request_parameters: ModelRequestParameters,
    ) -> ModelResponse:
        """Returns the recorded response, if there is one."""

        async def respond(*_shown: Any) -> ModelResponse:
            response = await self.wrapped.request(
                messages, model_settings, model_request_parameters
            )
            return _charged(response)

        self._titan_run.progress += current_call() is self._titan_run.caller
        keyed = self._step(messages, model_request_parameters)
        recorded = await keyed(respond, *_newest(messages))
        response: ModelResponse = recorded.response if isinstance(recorded, Streamed) else recorded
        return response

    async def compact_messages(
        self, request_context: ModelRequestContext, *, instructions: str | None = None
    ) -> ModelResponse:
        """Returns the provider's recorded summary, if there is one."""

        async def compact() -> ModelResponse:
            return _charged(
                await self.wrapped.compact_messages(request_context, instructions=instructions)
            )

        key = self._titan_run.id, self._titan_run.digest(request_context.messages), instructions
        summary: ModelResponse = await step(f"compact {self.model_name}", key=key)(compact)
        return summary

    @contextlib.asynccontextmanager
    async def request_stream(
        self,
        messages: list[ModelMessage],
        model_settings: ModelSettings | None,
        model_request_parameters: ModelRequestParameters,
        run_context: RunContext[Any] | None = None,
    ) -> AsyncGenerator[StreamedResponse]:
        """The caller reads the live stream while the step holds it open."""
        live: asyncio.Future[Listener] = asyncio.get_running_loop().create_future()
        was_sent, was_read, run = asyncio.Event(), asyncio.Event(), self._titan_run
        key = f"{run.id} {self.model_name} {run.digest(messages)}"
        left = LeftStream(key, request=(place := run.model_errors.next_at(key)))
        model = self.wrapped if current_call() is run.caller else None
        memory = StreamMemory(run, place, name=f"model {self.model_name}", model=model)
        run.progress += model is not None
        run.groups = left.earlier.groups if left.earlier else ()
        if left.earlier is not None:
            with memory.replaying():
                yield memory.following(replayed(left.earlier, model_request_parameters))
            return

        async def respond(*_shown: Any) -> Any:
            request = messages, model_settings, model_request_parameters, run_context
            was_sent.set()
            left.warn_if_repeated()
            listener = await _hold_open(
                self.wrapped, request, memory=memory, live=live, until=was_read
            )
            if listener.error is not None:
                raise listener.error
            if is_partial(listener.stream.get()):
                raise _Unfinished
            _charged(listener.stream.get())
            return listener.record()

        keyed = self._step(messages, model_request_parameters, is_stream=True)
        recording = asyncio.create_task(keyed(respond, *_newest(messages)), name="model stream")
        try:
            await asyncio.wait((live, recording), return_when=asyncio.FIRST_COMPLETED)
            if live.done():
                run.groups = live.result().groups
                yield live.result().stream
                if live.result().error is None:
                    was_read.set()
                    with contextlib.suppress(_Unfinished):
                        await recording
            else:
                with memory.replaying():
                    yield memory.following(
                        _recorded(
                            recording,
                            left,
                            run,
                            model_request_parameters,
                            was_sent=was_sent.is_set(),
                        )
                    )
        except asyncio.CancelledError:
            with memory.replaying():
                raise
        finally:
            is_left = not was_read.is_set()
            if live.done() and live.result().error is not None:
                was_read.set()  # the step fails with it
            else:
                recording.cancel()
            if live.done() and (is_left or is_partial(live.result().stream.get())):
                _leave(left, live.result())
            await asyncio.gather(recording, return_exceptions=True)


def _recorded(
    recording: asyncio.Task[Any],
    left: LeftStream,
    run: AgentRun,
    parameters: ModelRequestParameters,
    *,
    was_sent: bool,
) -> StreamedResponse:
    if isinstance(error := recording.exception(), Exception) and not was_sent:
        return left.ending_with(error, parameters)
    run.groups = getattr(recording.result(), "groups", ())
    return replayed(recording.result(), parameters)


async def _hold_open(
    model: Model,
    request: Any,
    *,
    memory: StreamMemory,
    live: asyncio.Future[Listener],
    until: asyncio.Event,
) -> Listener:
    with memory.watched():
        async with model.request_stream(*request) as stream:
            live.set_result(Listener(memory.following(stream)))
            try:
                await until.wait()
            finally:
                memory.after_reader()
    return live.result()


def _leave(left: LeftStream, listener: Listener) -> None:
    left.note(listener)
    for unit, amount in cost_of(listener.stream.get()).items():
        current().spend(unit, amount)


def record_compactions() -> None:
    """pydantic-ai asks for a summary past the wrappers of its model."""
    usual: Any = _native_compaction.compact_with_model

    async def compact(*args: Any, **kwargs: Any) -> Any:
        *before, request, mode = args  # from 2.85 on, the run context comes first
        if (run := RUN.get()) is not None and current_call() is run.caller:
            asked = request.conversation_request
            model = DurableModel(asked.model, run=run)
            request = replace(request, conversation_request=replace(asked, model=model))
        return await usual(*before, request, mode, **kwargs)

    attribute = usual.__name__
    for name, module in list(sys.modules.items()):
        if name.startswith("pydantic_ai.") and vars(module).get(attribute) is usual:
            setattr(module, attribute, compact)


def _charged(response: ModelResponse) -> ModelResponse:
    current()._spend_with_step(cost_of(response))
    return response


def _newest(messages: Sequence[ModelMessage]) -> list[Any]:
    """What the dashboard shows as the input: the earlier messages are earlier steps."""
    return [getattr(part, "content", part) for message in messages[-1:] for part in message.parts]
