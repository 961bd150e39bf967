"""The thread, event loop and session in which a `Sender` works.

A function's process keeps one from call to call, because TLS handshakes cost more than a nested call does.
That gives no call a right: the connection shows the token of the attempt that uses it
(`transport/retry.py`), and nothing that an earlier sender has begun is left running.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import os
import threading
from collections.abc import Callable, Hashable
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

from titan.common.singletons import OverlappingCall, for_thread
from titan.spec.call_marks import LOADED_VARIABLE

if TYPE_CHECKING:
    from titan.sdk.cluster import Cluster
    from titan.sdk.open_runs.sender import Sender

_spare: Final[dict[Hashable, Carrier]] = {}


class Carrier:
    """Serves one sender at a time. With a `key`, it may then serve the next one of that key."""

    def __init__(self, cluster: Cluster, *, key: Hashable = None) -> None:
        self.cluster = cluster
        self.loop: asyncio.AbstractEventLoop | None = None
        self.thread: threading.Thread | None = None
        self._key = key
        self._next: asyncio.Queue[tuple[Sender, threading.Event] | None] = asyncio.Queue()
        self._ended = threading.Event()  # of the latest sender
        self._owner: object = None

    def start(
        self, sender: Sender, *, owner: object, new_loop: Callable[[], asyncio.AbstractEventLoop]
    ) -> Callable[[], object]:
        """Begin to serve the sender. Returns a function that waits for its end.

        `owner` is kept alive until then, because the program's exit waits only for live ones.
        """
        self._owner = owner
        self._ended = ended = threading.Event()
        if self.loop is not None:
            self.loop.call_soon_threadsafe(self._next.put_nowait, (sender, ended))
            return ended.wait
        self.loop = new_loop()
        self.loop.set_default_executor(ThreadPoolExecutor(thread_name_prefix="titan-sdk"))
        self._next.put_nowait((sender, ended))
        # A call may leave only threads whose names begin with "titan-sdk".
        name = "titan-open-run" if self._key is None else "titan-sdk-open-run"
        self.thread = threading.Thread(target=for_thread(self._run), name=name, daemon=True)
        self.thread.start()
        return self.thread.join if self._key is None else ended.wait

    def give_back(self) -> None:
        """Its run has closed without a call."""
        if self.loop is not None and not self._offer():
            self.loop.call_soon_threadsafe(self._next.put_nowait, None)

    def _offer(self) -> bool:
        """Become the process's spare, unless it has one. Returns whether it is."""
        return self._key is not None and not _spare and _spare.setdefault(self._key, self) is self

    def _run(self) -> None:
        loop = self.loop
        assert loop is not None
        try:
            # `threading` ignores `SystemExit` too. The futures say that the thread has stopped.
            with (
                contextlib.suppress(SystemExit),
                asyncio.Runner(loop_factory=lambda: loop) as runner,
            ):
                runner.run(self._serve())
        finally:
            self._owner = None
            self._ended.set()

    async def _serve(self) -> None:
        async with contextlib.aclosing(self.cluster):
            while await self._serve_next():
                pass

    async def _serve_next(self) -> bool:
        if (given := await self._next.get()) is None:
            return False
        sender, ended = given
        context = contextvars.copy_context()  # Callbacks of futures may set variables.
        await asyncio.create_task(sender.serve(), name="sender", context=context)
        await self.cluster.start_over()
        owner, self._owner = self._owner, None  # The next sender may come as soon as it is offered.
        if is_kept := self._offer():
            ended.set()
        else:
            self._owner = owner
        return is_kept


def carrier_for(key: Hashable, *, connect: Callable[[], Cluster]) -> Carrier:
    """Return the spare one of a function's process, or a new one. `key` stands for its settings."""
    is_reusable = LOADED_VARIABLE in os.environ and not OverlappingCall.count_max
    if key is None or not is_reusable or "TITAN_CREDENTIALS" in os.environ:
        return Carrier(connect())
    return _spare.pop(key, None) or Carrier(connect(), key=key)


os.register_at_fork(after_in_child=_spare.clear)
