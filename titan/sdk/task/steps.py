"""Steps of a task: what an attempt has worked out, the next one gets without working it out again.

A step is known by its name, the step around it and its arguments, so the code may take another way in the
next attempt: what it asks for again is there, and what it asks for the first time is worked out. Equal
calls count: the second one is a step of its own. Nothing else about the code has to be repeatable.
"""

from __future__ import annotations

import contextlib
import hashlib
import time
import typing
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextvars import ContextVar
from io import BytesIO
from typing import TYPE_CHECKING, Any, Final

import msgspec

from titan.api.effects import CommitEffects, Effect
from titan.api.steps import GetStepValues, RecordStep, StepValue
from titan.errors import Conflict, LimitExceeded
from titan.ids import AttemptId, Digest, JobId, RunId
from titan.limits import OUTPUT_BLOB_BYTES_MAX, OUTPUT_BYTES_MAX
from titan.sdk.task.context import shared_by
from titan.spec import call_pickles
from titan.spec.call_annotations import as_type
from titan.spec.call_types import hints_of
from titan.spec.call_values import (
    PICKLED,
    CannotTravel,
    decode_result,
    encode_argument,
    encode_result,
)

if TYPE_CHECKING:
    from titan.sdk.async_client import AsyncClient
    from titan.sdk.task.context import Identity

_DOING: ContextVar[Doing | None] = ContextVar("the step that this code is part of", default=None)
_KEY_CHARS: Final = 24


class Doing:
    """A step that is being worked out, or was: then `is_known`."""

    def __init__(
        self, name: str, key: str, work: Callable[..., Any], *, above: str, attempt: int
    ) -> None:
        self._under_way = shared_by(attempt).doing
        self.name = name
        self.key = key
        self.work = work
        self.above = above
        self.units: Counter[str] = Counter()
        self.is_known = False
        self.value: Any = None
        self._began_s = time.monotonic()

    def __enter__(self) -> None:
        self._token = _DOING.set(self)
        self._under_way.add(self)

    def __exit__(self, kind: object, *error: object) -> None:
        _DOING.reset(self._token)
        if kind is not None:
            self.close()

    def close(self) -> None:
        """It has failed or is committed: the end of the process would lose nothing of it."""
        self._under_way.discard(self)

    @property
    def duration_ms(self) -> int:
        """Since it began."""
        return round((time.monotonic() - self._began_s) * 1000)


def count_units(unit: str, amount: int) -> None:
    """The code that spends is part of a step, or of none."""
    doing = _DOING.get()
    if doing is not None:
        doing.units[unit] += amount


class Steps:
    """The steps of one task."""

    def __init__(
        self, client: AsyncClient, me: Identity, *, asked: Counter[str] | None = None
    ) -> None:
        self._client = client
        self._me = me
        self._known: dict[str, StepValue] | None = None if me.number > 1 else {}
        self._asked: Counter[str] = Counter() if asked is None else asked

    async def begin(
        self, name: str, work: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> Doing:
        """The step, with its value when an earlier attempt has left it.

        Raises `Conflict` when another function has made it.
        """
        around = _DOING.get()
        above = "" if around is None else around.key
        same = _digest(above, name, *map(_told, args), *_named(kwargs))
        self._asked[same] += 1
        doing = Doing(
            name, f"{same}-{self._asked[same]}", work, above=above, attempt=self._me.attempt
        )
        known = (await self._all()).get(doing.key)
        if known is None:
            return doing
        if known.work != _name_of(work):
            raise Conflict(
                f"step {name!r} was made by {known.work}, and now {_name_of(work)} is to make it",
                hint="give the step another name",
                reason="step_changed",
            )
        doing.is_known = True
        doing.value = await self._loaded(doing, known.value, known.blob)
        return doing

    async def end(self, doing: Doing, value: Any, *, together: Effect | None = None) -> Any:
        """Commit the value under the attempt's fence; answers it, or what another thread's equal step has
        committed before. Raises `Conflict` once the attempt is superseded.

        `together`: an effect that happens with it or not at all."""
        with contextlib.closing(doing):
            step = await self._record_of(doing, value)
            attempt = AttemptId(self._me.attempt)
            if together is None:
                first = await self._client._write(step, attempt=attempt)
            else:
                both = CommitEffects(effects=(step, together))
                first, _ = await self._client._write(both, attempt=attempt)
        return value if first is None else await self._loaded(doing, *first)

    async def _record_of(self, doing: Doing, value: Any) -> RecordStep:
        data = _encoded(value, doing)
        blob = Digest("")
        if len(data) > OUTPUT_BYTES_MAX:
            blob = Digest(hashlib.sha256(data).hexdigest())
            await self._client._put(blob, len(data), lambda: BytesIO(data))
        return RecordStep(
            key=doing.key,
            name=doing.name,
            work=_name_of(doing.work),
            value=b"" if blob else data,
            blob=blob,
            above=doing.above,
            duration_ms=doing.duration_ms,
            units=dict(doing.units),
        )

    async def _all(self) -> dict[str, StepValue]:
        if self._known is None:
            found: dict[str, StepValue] = {}
            query = GetStepValues(run=RunId(self._me.run), job=JobId(self._me.job))
            while page := await self._client._read(query, list[StepValue]):
                found.update((step.key, step) for step in page)
                query = msgspec.structs.replace(query, after=page[-1].key)
            self._known = found
        return self._known

    async def _loaded(self, doing: Doing, value: bytes, blob: str) -> Any:
        data = await self._client._fetched(Digest(blob)) if blob else value
        if data.startswith(PICKLED):
            return call_pickles.load_result(data)
        hint = hints_of(doing.work).get("return")
        plain = decode_result(data)
        if hint is None or hint is Any:
            return plain
        return as_type(plain, _awaited(hint), where=f"step {doing.name!r}")


def _encoded(value: Any, doing: Doing) -> bytes:
    """By value where that gives the same again, else as a pickle: only this job reads it."""
    try:
        data = encode_result(value)
        hint = hints_of(doing.work).get("return")
        again = decode_result(data)
        if hint is not None:
            again = as_type(again, _awaited(hint), where="")
        is_same = type(again) is type(value) and bool(again == value)
    except (CannotTravel, TypeError, ValueError):
        is_same = False
    if not is_same:
        data = call_pickles.dump_result(value)
    if len(data) > OUTPUT_BLOB_BYTES_MAX:
        raise LimitExceeded(
            f"step {doing.name!r} has a result of {len(data)} bytes; at most {OUTPUT_BLOB_BYTES_MAX}",
            hint="publish it as an artifact, and return its key",
        )
    return data


def _awaited(hint: Any) -> Any:
    """What an awaitable gives."""
    origin = typing.get_origin(hint)
    if isinstance(origin, type) and issubclass(origin, Awaitable):
        return typing.get_args(hint)[-1]
    return hint


def _name_of(work: Callable[..., Any]) -> str:
    kind = work if hasattr(work, "__qualname__") else type(work)
    return f"{getattr(kind, '__module__', None) or 'builtins'}.{kind.__qualname__}"


def _named(given: Mapping[str, Any]) -> list[bytes]:
    return [name.encode() + b"=" + _told(given[name]) for name in sorted(given)]


def _told(value: object) -> bytes:
    """What tells arguments apart; of what is no data, such as a client, its class."""
    try:
        return bytes(encode_argument(value, ""))
    except CannotTravel:
        return _name_of(type(value)).encode()


def _digest(above: str, name: str, *parts: bytes) -> str:
    made = hashlib.sha256()
    for part in (above.encode(), name.encode(errors="surrogatepass"), *parts):
        made.update(len(part).to_bytes(8, "big") + part)
    return made.hexdigest()[:_KEY_CHARS]
