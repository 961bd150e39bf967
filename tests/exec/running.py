"""A whole worker in the test's own process, against a master over real sockets."""

from __future__ import annotations

import asyncio
import gzip
import hashlib
import io
import os
import sys
import tarfile
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.cluster import forks
from tests.exec.fake_master import FakeMaster
from tests.exec.support import RUN, until
from titan.exec.app import Worker

StartWorker = Callable[..., Awaitable["Running"]]


class Running:
    """A worker and the task it runs in."""

    def __init__(self, worker: Worker, data: Path) -> None:
        self.worker = worker
        self.data = data
        self.task = asyncio.create_task(worker.run(), name="worker under test")

    async def stop(self, *, drain: bool = False) -> None:
        await asyncio.wait_for(self.worker.stop(drain=drain), 20)
        await self.task

    async def hand_over(self) -> None:
        assert await asyncio.wait_for(self.worker.hand_over(), 20)
        await self.task

    async def cancel(self) -> None:
        self.task.cancel()
        with suppress(asyncio.CancelledError):
            await self.task


def forked(*words: str | Path) -> forks.Process:
    """`titan` or a script as a process of its own, whose output goes to the test's."""
    return forks.Process(forks.spawn(words, stdout=sys.stderr, stderr=sys.stderr, env=os.environ))


def bundle(master: FakeMaster, **files: str) -> str:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, text in files.items():
            member = tarfile.TarInfo(name.replace("_", "."))
            member.size = len(text)
            tar.addfile(member, io.BytesIO(text.encode()))
    data = gzip.compress(buffer.getvalue(), mtime=0)  # The digest must not depend on the time.
    digest = hashlib.sha256(data).hexdigest()
    master.blobs[digest] = data
    return digest


async def result(master: FakeMaster, attempt: int) -> Any:
    return await until(lambda: master.result(attempt), last=lambda: master.results)


def log_text(running: Running, attempt: int) -> str:
    path = running.data / "logs" / RUN / f"job{attempt}.{attempt}.log"
    return path.read_text() if path.exists() else ""
