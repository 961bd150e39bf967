"""How a long-lived Titan process starts and ends: signals, uvloop, its supervisor's death.

`serve` is what `titan master`, `titan worker` and `titan up` run in.
"""

from __future__ import annotations

import asyncio
import ctypes
import gc
import logging
import os
import signal
import threading
import time
from collections.abc import Awaitable, Callable
from types import FrameType
from typing import Final

from titan.cli.servers import systemd_notify
from titan.common.system_calls import HAS_PROC, OPEN_MAX, raise_file_limit
from titan.errors import UserError
from titan.wire.in_threads import keep_transfer_buffers

PR_SET_PDEATHSIG: Final = 1  # from <linux/prctl.h>
_PARENT_POLL_S: Final = 0.5
_YOUNG_OBJECTS_MAX: Final = 2000  # as Python 3.13 has it; `main` has raised it for the imports


class Stop(asyncio.Event):
    """Set by the first SIGTERM or SIGINT; `number` says which it was."""

    number: int = 0


Service = Callable[[Stop], Awaitable[None]]


def require_process_table() -> None:
    """Raise `UserError` on Linux without `/proc`, where not even psutil can find a job's processes."""
    if HAS_PROC:
        return
    import psutil

    try:
        psutil.Process()
    except (psutil.Error, OSError):
        raise UserError(
            "a worker on Linux needs /proc, which is not mounted",
            hint="mount it with `mount -t proc proc /proc`",
        ) from None


def die_with_parent(parent: int) -> None:
    """Ask the kernel for SIGINT when `parent` dies; 0 asks for nothing.

    The supervisor stops its processes itself; this is for the day when it is killed by SIGKILL.
    """
    if not parent:
        return
    if not HAS_PROC:
        threading.Thread(target=_watch_parent, args=(parent,), name="parent", daemon=True).start()
        return
    ctypes.CDLL(None, use_errno=True).prctl(PR_SET_PDEATHSIG, signal.SIGINT, 0, 0, 0)
    if os.getppid() != parent:  # it died before we asked
        os.kill(os.getpid(), signal.SIGINT)


def _watch_parent(parent: int) -> None:
    while os.getppid() == parent:
        time.sleep(_PARENT_POLL_S)
    os.kill(os.getpid(), signal.SIGINT)


def serve(service: Service, *, use_uvloop: bool = True, restart_signal: int = 0) -> None:
    """Run `service(stop)` until it ends; SIGTERM and SIGINT set `stop`, and a second one ends at once.

    `restart_signal` also sets `stop`, and is ignored when it is already set.
    """
    gc.freeze()  # the modules, which stay
    gc.set_threshold(_YOUNG_OBJECTS_MAX)
    keep_transfer_buffers()
    if not HAS_PROC:
        raise_file_limit(OPEN_MAX)  # macOS starts processes with 256.
    if use_uvloop:
        import uvloop

        uvloop.run(_until_stopped(service, restart_signal))
    else:
        asyncio.run(_until_stopped(service, restart_signal))


def call_at_once(number: int, note: Callable[[], None]) -> None:
    """Call `note` when a signal that the loop handles arrives, in the middle of whatever runs."""
    of_loop = signal.getsignal(number)

    def handle(signum: int, frame: FrameType | None) -> None:
        note()
        if callable(of_loop):
            of_loop(signum, frame)

    signal.signal(number, handle)
    signal.siginterrupt(number, False)


async def _until_stopped(service: Service, restart_signal: int) -> None:
    stop = Stop()
    loop = asyncio.get_running_loop()

    def on_signal(number: int) -> None:
        if stop.is_set():
            if number == restart_signal:
                return
            logging.shutdown()
            os._exit(128 + number)
        stop.number = number
        stop.set()
        systemd_notify.tell(STOPPING="1")

    for number in filter(None, (signal.SIGTERM, signal.SIGINT, restart_signal)):
        loop.add_signal_handler(number, on_signal, number)
    systemd_notify.tell(STATUS="starts")
    await service(stop)
