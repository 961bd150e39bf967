"""A pydantic-ai model's stream with its events, so that a replay gets the same chunks."""

from __future__ import annotations

import asyncio
import copy
import pickle
import sys
import time
import zlib
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

from pydantic_ai.messages import ModelResponse, ModelResponseStreamEvent
from pydantic_ai.models import CompletedStreamedResponse, ModelRequestParameters, StreamedResponse

from titan.common.user_log import warn
from titan.compat.agents import keep_released_name
from titan.compat.agents.attempt_notes import AttemptNotes
from titan.compat.agents.outside_state import is_strict
from titan.compat.steps import adapters
from titan.errors import Conflict, UserError
from titan.limits import REPLAYED_ORDER_WAIT_S

keep_released_name(globals())


class Streamed:
    """What a step records of a stream. Recorded steps refer to this class by name."""

    _fields = ("response",)  # what its preview shows
    groups: tuple[int, ...] = ()  # see `stream_groups.py`

    def __init__(self, response: ModelResponse, events: list[Any], *, open_s: float) -> None:
        self.response, self.open_s = response, open_s
        self.events = zlib.compress(pickle.dumps(events), 1)


class Listener:
    """Keeps the events that are read from a live stream."""

    def __init__(self, stream: StreamedResponse) -> None:
        self.stream, self._source = stream, stream._get_event_iterator
        self._events: list[ModelResponseStreamEvent] = []
        self._began_s = time.monotonic()
        self.error: Exception | None = None  # the provider's
        self.groups: list[int] = []
        vars(stream)["_get_event_iterator"] = self._read

    async def _read(self) -> AsyncIterator[ModelResponseStreamEvent]:
        try:
            async for event in self._source():
                self._events.append(copy.deepcopy(event))  # later deltas may change its part
                yield event
        except Exception as error:
            self.error = None if self.stream.cancelled else error
            raise

    def record(self) -> Streamed:
        """What has been read so far."""
        made = Streamed(self.stream.get(), self._events, open_s=time.monotonic() - self._began_s)
        made.groups = (*self.groups, sys.maxsize)  # its reader gets the rest after this record
        return made


class LeftStream:
    """A stream that its reader leaves is like a timeout: it counts only if the task goes on from it."""

    def __init__(self, key: str, *, request: str) -> None:
        self._notes = AttemptNotes("part of a stream", key)
        self._failed = AttemptNotes("failed stream", request)
        self.earlier: Streamed | None = None
        try:
            self._give_up = adapters.begin_wait(key, is_kept=is_strict())
        except TimeoutError:
            self.earlier, self._give_up = self._notes.latest(), lambda: None

    def warn_if_repeated(self) -> None:
        """Its request is about to be sent."""
        if self._notes.latest() is not None:
            warn(
                "repeated_agent_work",
                "a stream that an earlier attempt had left early is requested again, and may give "
                "another text; to keep the first, follow it with a step"
                + ("" if is_strict() else ", and use strict=True"),
            )

    def ending_with(self, error: Exception, parameters: ModelRequestParameters) -> StreamedResponse:
        """The events that preceded a replayed error. Raises it if the stream had not opened."""
        kind, recorded = self._failed.latest() or ("", None)
        if recorded is None or kind != type(error).__name__:
            raise error
        return _Replay(recorded, parameters, error=error)

    def note(self, listener: Listener) -> None:
        """One that has failed counts only where its error is replayed."""
        try:
            if listener.error is not None:
                self._failed.write((type(listener.error).__name__, listener.record()))
            else:
                self._notes.write(listener.record())
                self._give_up()
        except UserError as error:  # such as a secret in the text
            warn(
                "unrecorded_stream",
                "a stream that was left early is not recorded, so a retry may get "
                f"another text: {error}",
            )


def replayed(
    recorded: Streamed | ModelResponse, parameters: ModelRequestParameters
) -> StreamedResponse:
    """A response without recorded events arrives in whole parts."""
    if isinstance(recorded, Streamed):
        if (stream := _Replay(recorded, parameters))._events or is_partial(recorded.response):
            return stream
        recorded = recorded.response
    return CompletedStreamedResponse(
        recorded, model_request_parameters=parameters, replay_events=True
    )


def is_partial(response: ModelResponse) -> bool:
    """Whether its stream has not reached the end."""
    return response.state in ("incomplete", "interrupted")


class _Replay(CompletedStreamedResponse):
    """After the events of a partial response, it raises `error` or waits for its reader to leave."""

    def __init__(
        self,
        recorded: Streamed,
        parameters: ModelRequestParameters,
        *,
        error: Exception | None = None,
    ) -> None:
        super().__init__(recorded.response, model_request_parameters=parameters, replay_events=True)
        self._events = pickle.loads(zlib.decompress(recorded.events))  # noqa: S301 - the job's own
        self._open_s, self._failure = recorded.open_s, error
        self._is_grouped = len(recorded.groups) > 1
        self._is_read, self._closed = False, asyncio.Event()

    async def _get_event_iterator(self) -> AsyncIterator[ModelResponseStreamEvent]:
        for event in self._events:
            if self.cancelled:
                return
            self._parts_manager.apply_event(event)
            yield event
        if self._failure is not None:
            raise self._failure
        self._is_read = not is_partial(self.response)
        if self._is_read:
            return
        try:
            await asyncio.wait_for(self._closed.wait(), self._open_s + REPLAYED_ORDER_WAIT_S)
        except TimeoutError:
            raise Conflict(
                "an agent's stream cannot be replayed: an earlier attempt has left it sooner",
                hint="leave a stream by its content or by a timeout; then start a new run",
                reason="step_not_replayable",
            ) from None

    async def close_stream(self) -> None:
        self._closed.set()

    def get(self) -> ModelResponse:
        if (
            self._is_grouped and self._closed.is_set()
        ):  # it had fetched an event ahead of its reader
            return replace(super().get(), parts=self.response.parts, state=self.response.state)
        if self._is_read:
            return super().get()
        state: Any = "interrupted" if self.cancelled else "incomplete"
        return replace(super().get(), parts=self._parts_manager.get_parts(), state=state)
