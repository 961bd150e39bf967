"""Steps that return a stream: items pass through as they arrive, and are recorded at its end.

A stream that fails or is abandoned records nothing, so a retry never continues one model's half answer
with another's. The first item and the end take turns with concurrent steps: see `turns.py`.
"""

from __future__ import annotations

import inspect
import io
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import TYPE_CHECKING, Any, Self

from titan.calls import pickles
from titan.errors import LimitExceeded
from titan.limits import OUTPUT_BLOB_BYTES_MAX
from titan.sdk.task.call_order import moved
from titan.spec.call_values import CannotTravel

if TYPE_CHECKING:
    from titan.sdk.task.steps import Doing


class RecordedStream:
    """The value of such a step: its items, each pickled before the consumer could change it.

    Recorded steps refer to this class by name.
    """

    def __init__(self, *, is_async: bool) -> None:
        self.is_async = is_async
        self.pickles: list[bytes] = []
        self.size = 0

    def add(self, item: Any) -> None:
        """Raises `CannotTravel`, and `LimitExceeded` once the stream is too large to record."""
        data = pickles.dump_record(item)
        self.size += len(data)
        if self.size > OUTPUT_BLOB_BYTES_MAX:
            raise LimitExceeded(f"a step's stream can have at most {OUTPUT_BLOB_BYTES_MAX} bytes")
        self.pickles.append(data)

    def items(self) -> Iterator[Any]:
        """New copies of the items."""
        return (pickles.load_result(data) for data in self.pickles)

    def replay(self, doing: Doing | None = None) -> Stream | AsyncStream:
        """A stream of the kind that was recorded."""
        if self.is_async:
            return AsyncStream(self._async_items(), doing=doing)
        return Stream(self._replayed(), doing=doing)

    def _replayed(self) -> Iterator[Any]:
        for item in self.items():
            yield moved(item)

    async def _async_items(self) -> AsyncIterator[Any]:
        for item in self._replayed():
            yield item


def may_be_stream(value: Any) -> bool:
    """Unlike `is_stream`, this never blocks."""
    return isinstance(value, Iterator | AsyncIterator) and not isinstance(value, io.IOBase)


def is_stream(value: Any) -> bool:
    """Iterators that can be pickled, such as `iter([1])`, are recorded as they are."""
    if not may_be_stream(value):
        return False
    try:
        pickles.dump_result(value, with_code=True)
    except CannotTravel:
        return True
    return False


class _Recording:
    """The items so far. The step stays open until they are committed, or the stream is dropped."""

    def __init__(
        self, doing: Doing, commit: Callable[[RecordedStream], Any], *, is_async: bool
    ) -> None:
        self.doing = doing
        self.recorded = RecordedStream(is_async=is_async)
        self._commit = commit
        weakref.finalize(self, doing.close)

    def commit(self) -> Any:
        return self._commit(self.recorded)


class Stream:
    """An iterator and context manager, as the streams of model clients are."""

    def __init__(
        self, source: Iterator[Any], recording: _Recording | None = None, *, doing: Doing | None
    ) -> None:
        self._source, self._doing, self._is_first = source, doing, True
        self._recording = recording

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        try:
            item = self._next()
        except StopIteration:
            doing, self._doing = self._doing, None
            if doing is not None:
                with doing.beside("end "):
                    pass
            raise
        if self._is_first and self._doing is not None:
            with self._doing.beside("first "):
                self._is_first = False
        return item

    def _next(self) -> Any:
        recording, self._recording = self._recording, None  # an error ends it
        if recording is None:
            return next(self._source)
        try:
            with recording.doing.resumed():
                item = next(self._source)
                recording.recorded.add(item)
        except StopIteration:
            recording.commit()
            raise
        self._recording = recording
        return item

    def close(self) -> None:
        """Closes the source. An unfinished stream is not recorded."""
        self._recording = None
        if hasattr(self._source, "close"):
            self._source.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class AsyncStream:
    """The same for `async for` and `async with`."""

    def __init__(
        self,
        source: AsyncIterator[Any],
        recording: _Recording | None = None,
        *,
        doing: Doing | None,
    ) -> None:
        self._source, self._doing, self._is_first = source, doing, True
        self._recording = recording

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        try:
            item = await self._next()
        except StopAsyncIteration:
            doing, self._doing = self._doing, None
            if doing is not None:
                async with doing.beside("end ", is_async=True):
                    pass
            raise
        if self._is_first and self._doing is not None:
            async with self._doing.beside("first ", is_async=True):
                self._is_first = False
        return item

    async def _next(self) -> Any:
        recording, self._recording = self._recording, None
        if recording is None:
            return await anext(self._source)
        try:
            with recording.doing.resumed():
                item = await anext(self._source)
                recording.recorded.add(item)
        except StopAsyncIteration:
            await recording.commit()
            raise
        self._recording = recording
        return item

    async def aclose(self) -> None:
        """Closes the source. An unfinished stream is not recorded."""
        self._recording = None
        close = getattr(self._source, "aclose", None) or getattr(self._source, "close", None)
        if close is not None and inspect.isawaitable(closing := close()):
            await closing

    close = aclose

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.aclose()


def recording(source: Any, doing: Doing, *, commit: Callable[[RecordedStream], Any]) -> Any:
    """Wraps a step's stream. `commit` blocks until the step is recorded."""
    if isinstance(source, Iterator):
        return Stream(source, _Recording(doing, commit, is_async=False), doing=doing)
    from titan.common.record_threads import in_record_thread

    return recording_async(source, doing, commit=lambda done: in_record_thread(commit, done))


def recording_async(
    source: AsyncIterator[Any], doing: Doing, *, commit: Callable[[RecordedStream], Awaitable[Any]]
) -> AsyncStream:
    """The same for an asynchronous stream and commit."""
    return AsyncStream(source, _Recording(doing, commit, is_async=True), doing=doing)


def drained(source: Iterator[Any], doing: Doing) -> RecordedStream:
    """Reads a synchronous stream to its end."""
    recorded = RecordedStream(is_async=False)
    with doing:
        for item in source:
            recorded.add(item)
    return recorded
