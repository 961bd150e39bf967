"""One whole master in this process, for what needs neither workers nor a process of its own."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from titan.cli.local import quiet_ports
from titan.master.app import run_master
from titan.master.membership.runtime import Runtime
from titan.master.process.config import MasterConfig


class OneMaster:
    """Its configuration, what it has printed, and how it is told to stop."""

    def __init__(self, config: MasterConfig) -> None:
        self.config = config
        self.said: list[str] = []
        self.stop = asyncio.Event()


@asynccontextmanager
async def one_master(
    data: Path, *, is_real: bool = False, **config: Any
) -> AsyncIterator[OneMaster]:
    """A cluster of one that serves; stopped at the end, and what ended it is raised.

    `is_real`: it also looks at its machine and makes scheduled backups.
    """
    ((port, http),) = quiet_ports(1)
    given = {"listen": f"127.0.0.1:{port}", "http": f"127.0.0.1:{http}"} | config
    master = OneMaster(MasterConfig(data_dir=data, **given))
    serves = asyncio.Event()

    def say(text):
        master.said += text.splitlines()
        serves.set()

    running = asyncio.create_task(
        run_master(
            master.config, stop=master.stop, ready=say, runtime=None if is_real else Runtime()
        )
    )
    waiting = asyncio.create_task(serves.wait())
    try:
        await asyncio.wait({waiting, running}, return_when=asyncio.FIRST_COMPLETED)
        if not running.done():
            yield master
    finally:
        waiting.cancel()
        master.stop.set()
        async with asyncio.timeout(15):
            await running
