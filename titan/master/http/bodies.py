"""Large JSON bodies: the memory that they share, and their outline before they are decoded.

A decoder holds the GIL until it is done, so a thread does not keep it from stalling the event loop. The
outline is found in slices, and bounds what the decoder then gets.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from array import array
from collections.abc import AsyncIterator, Generator, Iterator
from itertools import accumulate, pairwise
from typing import Final

from aiohttp import web

from titan import limits
from titan.errors import LimitExceeded, Unavailable, UserError

SMALL_BYTES: Final = 64 * 1024  # Such a body never waits, and is decoded in one turn of the loop.
_SLICE_BYTES: Final = 32 * 1024
_ALWAYS_CHECKED_BYTES: Final = 1024
_ARGUMENT_DEPTH: Final = 2  # {"parameters": {"name": …}}
_MARK: Final = re.compile(rb"[\[\]{},:]")
_STEPS: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
_NO_BRACKETS: Final = bytes(byte for byte in range(256) if byte not in b"[]{}")


class Bodies:
    """Shared by all requests of one master.

    Bytes count as they arrive, so a caller that sends nothing takes no room. Once the room is full, a few
    requests at a time go on, because otherwise none of them might ever be complete.
    """

    def __init__(self) -> None:
        self.held_bytes = 0
        self._beyond = asyncio.Semaphore(limits.HTTP_BODIES_BEYOND_MAX)

    @contextlib.asynccontextmanager
    async def read(self, request: web.Request, *, bytes_max: int) -> AsyncIterator[bytearray]:
        """Read the body, which counts until the block ends."""
        body, is_beyond, is_waiting = bytearray(), False, False
        try:
            try:
                async with asyncio.timeout(limits.HTTP_BODY_S):
                    while piece := await request.content.read(SMALL_BYTES):
                        body += piece
                        self.held_bytes += len(piece)
                        check_size(body, bytes_max=bytes_max)
                        is_full = self.held_bytes > limits.HTTP_BODIES_BYTES_MAX
                        if is_waiting := is_full and not is_beyond and len(body) > SMALL_BYTES:
                            is_beyond, is_waiting = await self._beyond.acquire(), False
            except TimeoutError:
                _end_after_answer(request)
                if is_waiting:
                    raise Unavailable("too many uploads at once", hint="retry later") from None
                why = f"the request body was not received within {limits.HTTP_BODY_S:.0f} s"
                raise UserError(why) from None
            except web.RequestPayloadError:
                _end_after_answer(request)
                encoding = request.headers.get("Content-Encoding", "")[:50]
                why = f"the body does not match its Content-Encoding {encoding!r}"
                raise UserError(why) from None
            yield body
        finally:
            self.held_bytes -= len(body)
            if is_beyond:
                self._beyond.release()


def check_size(body: bytes | bytearray, *, bytes_max: int) -> None:
    if len(body) > bytes_max:
        is_usual = bytes_max == limits.HTTP_BODY_BYTES_MAX
        raise LimitExceeded(
            f"the body is larger than {bytes_max} bytes ({bytes_max >> 20} MiB)",
            hint="deploy a large project with `titan run` or the SDK" if is_usual else "",
        )


def _end_after_answer(request: web.Request) -> None:
    """Close the connection then: where the next request would begin is not known."""
    request.content.feed_eof()
    request.protocol.close()


def check_values(body: bytes, *, values_max: int) -> Generator[None]:
    """Raise `LimitExceeded` if the JSON has too many keys and values."""
    count = 0
    for _, part in _without_texts(body):
        count += len(part) - len(part.translate(None, b"[{,:"))
        if count > values_max:
            raise LimitExceeded(f"the body has more than {values_max} keys and values")
        yield


def cut_arguments(body: memoryview) -> Generator[None, None, tuple[bytes, dict[bytes, memoryview]]]:
    """Return a call's JSON with null for the arguments that no master checks, and those by their key."""
    rest, cut = bytearray(), {}
    copied = key_at = value_at = 0
    for marks in _marks(body, level=_ARGUMENT_DEPTH):
        for mark, at in marks:
            if mark == b":":
                value_at = at + 1
                continue
            is_over = len(rest) + at - copied > limits.CHECKED_BYTES_MAX
            if is_over and value_at and at - value_at > _ALWAYS_CHECKED_BYTES:
                cut[bytes(body[key_at : value_at - 1])] = body[value_at:at]
                rest += bytes(body[copied:value_at]) + b"null"
                copied = at
            key_at, value_at = at + 1, 0
        yield
    return b"".join((rest, body[copied:])), cut


def items_in(text: bytes) -> Iterator[list[bytes]]:
    """Yield the items of a valid JSON list, for one slice of it at a time."""
    ends: list[int] = []
    for marks in _marks(text, level=1):
        ends = [*ends[-1:], *(at for _, at in marks)]
        yield [text[start + 1 : end].strip() for start, end in pairwise(ends) if end > start + 1]


def _marks(body: bytes | memoryview, *, level: int) -> Iterator[list[tuple[bytes, int]]]:
    """Yield for each slice the brackets, commas and colons of the containers at one depth."""
    depth = 0
    for start, part in _without_texts(body):
        marks, steps = [], array("b", part.translate(_STEPS, _NO_BRACKETS))
        if min(accumulate(steps, initial=depth)) > level:
            depth += sum(steps)
        else:
            for found in _MARK.finditer(part):
                depth += (mark := found[0]) in b"[{"
                if depth == level:
                    marks.append((mark, start + found.start()))
                depth -= mark in b"]}"
        yield marks


def _without_texts(body: bytes | memoryview) -> Iterator[tuple[int, bytes]]:
    """Yield slices of JSON with their positions. Its strings are blanked, and keep their lengths."""
    start, is_in_text = 0, False
    while part := bytes(body[start : start + _SLICE_BYTES]):
        if b"\\" in part:
            part = part.replace(b"\\\\", b"__").replace(b'\\"', b"__")
            part += b"_" * part.endswith(b"\\")  # It escapes the next byte.
        pieces, texts = part.split(b'"'), slice(not is_in_text, None, 2)
        pieces[texts] = map(bytes, map(len, pieces[texts]))
        yield start, b'"'.join(pieces)
        start, is_in_text = start + len(part), is_in_text == bool(len(pieces) % 2)
