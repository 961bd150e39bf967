"""What the user's code changes in variables during a request: in a model, a wrapper or an HTTP client."""

from __future__ import annotations

import asyncio
import contextlib
import math
import re
import time
from collections import deque
from collections.abc import AsyncIterator, Iterator
from typing import Any, Final

from pydantic_ai.models import Model, StreamedResponse

from titan.compat.agents import keep_released_name
from titan.compat.agents.agent_keys import path_of
from titan.compat.agents.agent_work import AgentRun
from titan.compat.agents.attempt_notes import AttemptNotes
from titan.compat.agents.call_journal import refusal
from titan.compat.agents.harmless import drop_clients, is_cache
from titan.compat.agents.object_changes import KEYED, View, apply
from titan.compat.agents.outside_state import dump_changes, note_loss
from titan.limits import OUTSIDE_CHANGE_BYTES_MAX, STREAM_COMPARING_S
from titan.sdk import current

keep_released_name(globals())

# Everyone who can view the run can read its records.
_HEADERS: Final = re.compile(rb"(?i)Bearer [\w.-]*[^\w\s.,-]|api-key")
_CREDENTIAL: Final = "it seems to keep the credentials of a request"
_HINT: Final = "let only the model change its variables, with plain data; then start a new run"


class RequestMemory:
    """Of a request that is not streamed. It does nothing without a `model`."""

    def __init__(self, run: AgentRun, request: str, *, name: str, model: Model | None) -> None:
        self._outside, self._request, self._name = run.outside, request, name
        self._notes = AttemptNotes("model memory", request)
        self._is_due = model is not None and run.outside.has_code(model)
        self._outside.include(name, model if self._is_due else None)

    @contextlib.contextmanager
    def watched(self) -> Iterator[None]:
        """While it is sent."""
        is_watched, self._is_due, call = self._is_due, False, None
        if not is_watched:
            yield
            return
        try:
            with self._outside.running(self._request, name=self._name) as call:
                yield
        finally:
            if call and any(_HEADERS.search(one.data) for one in call.changes):
                call.obstacle = _CREDENTIAL
            if call and ((outcome := self._outside.outcome(call)) or self._notes.latest()):
                self._notes.write(outcome or False)

    def replay(self) -> None:
        """Unless the request was sent."""
        is_due, self._is_due = self._is_due, False
        if is_due and (outcome := self._notes.latest()):
            self._outside.replay(self._request, outcome, name=self._name)


class StreamMemory:
    """The model's code and the stream's reader take turns, so each change is recorded with its event.

    They can also overlap. So a replay, in which only the reader runs, checks that it changes the same
    variables as before, and none of the model's.
    """

    def __init__(self, run: AgentRun, request: str, *, name: str, model: Model | None) -> None:
        self._outside, self._name, self._model = run.outside, name, model
        self._notes = AttemptNotes("stream memory", request)
        self._is_due = model is not None and run.outside.has_code(model)
        self._outside.include(name, model if self._is_due else None)
        self._view: View | None = None  # while it records or replays
        self._is_live, self._loss = False, ""
        self._changes = deque[tuple[float, bytes]]()  # with the number of the event after each
        self._of_model: dict[str, str] = {}  # the names of what it changes, by their places
        self._of_reader: dict[str, str] = {}  # in a replay: those that it has yet to change
        self._spent_s, self._size_bytes = 0.0, 0

    @contextlib.contextmanager
    def watched(self) -> Iterator[None]:
        """While the live stream is open."""
        self._is_live, self._is_due = self._is_due, False
        self._view = self._outside.look_at(self._model) if self._is_live else None
        try:
            yield
        finally:
            self._after_model(math.inf)
            self._view = None
            record = self._changes, self._of_model, self._of_reader, self._loss
            if self._is_live and (any(record) or self._notes.latest()):
                self._notes.write(any(record) and record)

    @contextlib.contextmanager
    def replaying(self) -> Iterator[None]:
        """Does nothing if the request was sent."""
        is_due, self._is_due = self._is_due, False
        if not (is_due and (record := self._notes.latest())):
            yield
            return
        self._changes, self._of_model, self._of_reader, loss = record
        self._view = self._outside.look_at(self._model)
        if loss:
            self._lose(loss)
        try:
            yield
        finally:
            self._after_model(math.inf)
            if self._view and self._of_reader:
                self._lose(f"{min(self._of_reader.values())} changed beside its stream")

    def following(self, stream: StreamedResponse) -> StreamedResponse:
        """The stream has just opened."""
        source = stream._get_event_iterator

        async def events() -> AsyncIterator[Any]:
            number = 1
            self.after_reader()
            try:
                async for event in source():
                    self._after_model(number)
                    yield event
                    self.after_reader()
                    number += 1
            except (Exception, asyncio.CancelledError):
                self._after_model(number)
                raise
            self._after_model(number)

        if self._view:
            self._after_model(0)
            vars(stream)["_get_event_iterator"] = events
        return stream

    def after_reader(self) -> None:
        """The model's code is about to go on."""
        if self._is_live and (before := self._view) and self._spent_s < STREAM_COMPARING_S:
            self._of_reader |= _places(before, self._compare(before))

    def _after_model(self, number: float) -> None:
        if (before := self._view) is None:
            return
        if self._is_live:
            if number == math.inf or self._spent_s < STREAM_COMPARING_S:
                self._record(before, number)
        elif number == math.inf or (self._changes and self._changes[0][0] <= number):
            self._repeat(before, number)

    def _compare(self, before: View) -> list[Any]:
        began_s = time.thread_time()
        self._view = self._outside.look_at(self._model)
        drop_clients(before, found := before.changes(self._view))
        found[:] = [one for one in found if not is_cache(before, one[0])]
        self._spent_s += time.thread_time() - began_s
        return found

    def _record(self, before: View, number: float) -> None:
        is_late = self._spent_s >= STREAM_COMPARING_S
        if not (found := self._compare(before)):
            return
        data, why = dump_changes(before, found)
        self._size_bytes += len(data)
        self._of_model |= (places := _places(before, found))
        if is_late or self._size_bytes > OUTSIDE_CHANGE_BYTES_MAX:
            why = "the stream was too long to follow"
        elif any(self._outside.is_shared(one[0]) for one in found):
            why = "another agent run had access"
        if why := _CREDENTIAL if _HEADERS.search(data) else why:
            self._lose(f"it has changed {min(places.values())}, and {why}")
        else:
            self._changes.append((number, data))
            self._outside.has_stream_changes = True

    def _repeat(self, before: View, number: float) -> None:
        for place, name in _places(before, self._compare(before)).items():
            self._of_reader.pop(place, None)
            if place in self._of_model:
                self._lose(f"both the model and code beside its stream change {name}")
        try:
            while self._view and self._changes and self._changes[0][0] <= number:
                apply(self._view.load(self._changes.popleft()[1]))
                self._outside.has_stream_changes = True
                self._view = self._outside.look_at(self._model)
        except Exception as error:  # each class refuses in its own way
            self._lose(f"its changes cannot be made again ({error!r})")

    def _lose(self, why: str) -> None:
        self._loss, self._view = why, None
        if not self._is_live:
            try:
                note_loss(self._name, refusal(self._name, why, hint=_HINT))
            except Exception as error:  # the reader may catch it
                current()._note_if_refusal(error)
                raise


def _places(view: View, found: list[Any]) -> dict[str, str]:
    """The names of what has changed, by digests of its path: the keys of dictionaries can be secrets."""
    places = {}
    for owner, kind, edit in found:
        has_names = kind in KEYED and kind != "dict"
        for name in (*edit[0], *dict(edit[1])) if has_names else [view.short_name(owner)]:
            places[path_of(view.paths[id(owner)], name)] = name
    return places
