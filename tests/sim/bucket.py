"""An S3 server in memory, with outages and lost replies. It replaces sockets and threads only."""

from __future__ import annotations

import hashlib
import http.client
import io
import random
import secrets
from base64 import b64encode
from collections.abc import Callable
from concurrent.futures import Future
from types import SimpleNamespace
from typing import Any, Final
from urllib.parse import parse_qsl, unquote, urlsplit

import titan.master.objects.storage
from tests.sim.loop import SimLoop
from titan.master.objects.bucket import Credentials
from titan.wire.object_http import Connections
from titan.wire.object_transfer import ObjectTransfers

_STEP_S: Final = (0.0005, 0.002, 0.02)  # of one blocking call
_LOST_REPLIES: Final = 0.02
_PAGE: Final = 3


class SimBucket:
    def __init__(
        self, loop: SimLoop, rng: random.Random, *, on_delete: Callable[[str], None]
    ) -> None:
        self.objects: dict[str, bytes] = {}
        self.down_until_s = 0.0
        self.loses_replies = True
        self._loop, self._rng, self._on_delete = loop, rng, on_delete
        self._verifies = rng.random() < 0.5
        Connections._connect = lambda *_: _Connection(self)
        ObjectTransfers.submit = lambda _, work, *given: self._in_thread(work, *given)
        titan.master.objects.storage.ambient_credentials = lambda: Credentials("key", "secret")
        secrets.token_hex = lambda count: rng.randbytes(count).hex()

    def _in_thread(self, work: Callable[..., Any], *given: Any) -> Future[Any]:
        future: Future[Any] = Future()

        def step() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(work(*given))
                except Exception as error:
                    future.set_exception(error)

        self._loop.call_later(self._rng.choice(_STEP_S), step)
        return future

    def serve(self, method: str, target: str, headers: dict[str, str], body: bytes) -> bytes:
        """Returns the HTTP response. Raises `OSError`, perhaps after the request took effect."""
        if self._loop.now < self.down_until_s:
            raise ConnectionRefusedError(111, "Connection refused")
        status, content = self._answer(method, target, headers, body)
        if self.loses_replies and self._rng.random() < _LOST_REPLIES:
            raise ConnectionResetError(104, "Connection reset by peer")
        return b"HTTP/1.1 %d -\r\nContent-Length: %d\r\n\r\n%s" % (status, len(content), content)

    def _answer(
        self, method: str, target: str, headers: dict[str, str], body: bytes
    ) -> tuple[int, bytes]:
        url = urlsplit(target)
        key, query = unquote(url.path).split("/", 2)[2], dict(parse_qsl(url.query))
        if method == "PUT":
            actual = b64encode(hashlib.sha256(body).digest()).decode()
            if self._verifies and headers.get("x-amz-checksum-sha256", actual) != actual:
                return 400, b"<Code>BadDigest</Code>"
            self.objects[key] = body
            return 200, b""
        if method == "DELETE":
            self._on_delete(key)
            self.objects.pop(key, None)
            return 200, b""
        if not key:
            after, prefix = query.get("start-after", ""), query["prefix"]
            page = sorted(one for one in self.objects if one.startswith(prefix) and one > after)
            return 200, "".join(f"<Key>{one}</Key>" for one in page[:_PAGE]).encode()
        if key not in self.objects:
            return 404, b"<Code>NoSuchKey</Code>"
        if "Range" not in headers:
            return 200, self.objects[key]
        first, last = map(int, headers["Range"].removeprefix("bytes=").split("-"))
        return 206, self.objects[key][first : last + 1]


class _Connection:
    """The part of `http.client.HTTPConnection` that Titan uses, for one request."""

    sock = None

    def __init__(self, bucket: SimBucket) -> None:
        self._bucket, self._headers, self._body = bucket, {}, b""

    def putrequest(self, method: str, target: str, **_: Any) -> None:
        self._method, self._target = method, target

    def putheader(self, name: str, value: str) -> None:
        self._headers[name] = value

    def endheaders(self) -> None:
        pass

    def send(self, piece: bytes) -> None:
        self._body += piece

    def getresponse(self) -> http.client.HTTPResponse:
        reply = self._bucket.serve(self._method, self._target, self._headers, self._body)
        socket = SimpleNamespace(makefile=lambda _mode: io.BytesIO(reply))
        response = http.client.HTTPResponse(socket, method=self._method)
        response.begin()
        return response

    def close(self) -> None:
        pass
