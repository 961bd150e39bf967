"""Finished logs that are too large to travel with a result become blobs, so that they outlive the worker.

Owns what waits: in memory, and as an empty file beside each log, so that an earlier life's are not
forgotten. Small ones go together; a failure is tried again, and what cannot be sent for too long stays
where it is. Nothing here holds up a job or a result.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import deque
from pathlib import Path
from typing import Final, NamedTuple

from titan.api.files import KeepLogs
from titan.common.backoff import Backoff
from titan.errors import Conflict, TitanError
from titan.exec.blobs.master_links import MasterLinks
from titan.files.fileset import sha256_of
from titan.ids import AttemptId, Digest, JobId, RunId
from titan.limits import (
    LOG_PACK_ATTEMPTS_MAX,
    LOG_SHIP_BYTES,
    LOG_SHIP_TRIES_MAX,
    LOGS_UNSHIPPED_MAX,
)
from titan.wire.in_threads import remove_file
from titan.wire.log_pack import PackWriter

log = logging.getLogger(__name__)

_PENDING: Final = ".unsent"
_BACKOFF_S: Final = Backoff(1.0, cap=60.0)


class Finished(NamedTuple):
    """A finished log."""

    run: RunId
    job: JobId
    attempt: AttemptId
    path: Path
    size: int


class LogShipper:
    """See the module."""

    def __init__(self, links: MasterLinks, *, logs: Path, scratch: Path) -> None:
        self._links = links
        self._scratch = scratch
        self._waiting: deque[Finished] = deque()
        self._under_way: list[Finished] = []
        self._woken = asyncio.Event()
        scratch.mkdir(parents=True, exist_ok=True)
        self._load(logs)

    def add(self, finished: Finished) -> None:
        """Send this log some time."""
        if len(self._waiting) >= LOGS_UNSHIPPED_MAX:
            about = {"run": finished.run, "job": finished.job, "attempt": finished.attempt}
            log.warning(
                "the log upload queue is full; the log of attempt %d stays on this worker",
                finished.attempt,
                extra=about,
            )
            return
        with contextlib.suppress(OSError):
            _mark(finished.path).touch()
        self._waiting.append(finished)
        self._woken.set()

    def is_unsent(self, path: Path) -> bool:
        """Whether the masters lack this log. On a full disk its mark may be missing."""
        queues = (self._under_way, self._waiting)
        return _mark(path).exists() or any(one.path == path for queue in queues for one in queue)

    async def run(self) -> None:
        """Send what waits, until cancelled."""
        while True:
            await self._woken.wait()
            self._woken.clear()
            while self._waiting:
                self._under_way = self._take_batch()
                await self._send_batch(self._under_way)
                self._under_way = []

    async def send_last(self, *, timeout_s: float) -> None:
        """Once `run` is cancelled: one try for all that waits, since this worker may not come back."""
        with contextlib.suppress(TitanError, OSError, TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self._under_way or self._waiting:
                    self._under_way = self._under_way or self._take_batch()
                    await self._send(self._under_way)
                    _unmark(self._under_way)
                    self._under_way = []

    def _take_batch(self) -> list[Finished]:
        batch = [self._waiting.popleft()]
        size = batch[0].size
        while (
            self._waiting
            and len(batch) < LOG_PACK_ATTEMPTS_MAX
            and size + self._waiting[0].size <= LOG_SHIP_BYTES
        ):
            size += self._waiting[0].size
            batch.append(self._waiting.popleft())
        return batch

    async def _send_batch(self, batch: list[Finished]) -> None:
        for retries in range(LOG_SHIP_TRIES_MAX):
            try:
                await self._send(batch)
            except Conflict as error:
                log.warning("the masters rejected a log upload: %s", error)
                return
            except (TitanError, OSError) as error:
                log.info("upload of %d logs is delayed: %s", len(batch), error)
                await asyncio.sleep(_BACKOFF_S.delay(retries))
            else:
                _unmark(batch)
                return

    async def _send(self, batch: list[Finished]) -> None:
        pack = self._scratch / "logs"
        packed = await asyncio.to_thread(_pack, batch, pack)
        if not packed:
            return
        digest = Digest(await asyncio.to_thread(sha256_of, pack))
        await self._links.upload(digest, pack)
        remove_file(pack)
        await self._links.write(
            KeepLogs(
                digest=digest,
                attempts=tuple(one.attempt for one in packed),
                runs=tuple(dict.fromkeys(one.run for one in packed)),
            ),
            attempt=AttemptId(0),
        )

    def _load(self, logs: Path) -> None:
        for mark in sorted(logs.glob(f"*/*{_PENDING}")):
            path = mark.with_suffix(".log")
            job, _dot, number = path.stem.rpartition(".")
            if path.exists() and number.isdigit():
                run, attempt = RunId(path.parent.name), AttemptId(int(number))
                size = path.stat().st_size
                self._waiting.append(Finished(run, JobId(job), attempt, path, size))
                self._woken.set()
            else:
                mark.unlink()


def _unmark(batch: list[Finished]) -> None:
    for one in batch:
        _mark(one.path).unlink(missing_ok=True)


def _mark(path: Path) -> Path:
    return path.with_suffix(_PENDING)


def _pack(batch: list[Finished], pack: Path) -> list[Finished]:
    """Write the pack; what has been removed to make room meanwhile is left out. Blocks."""
    packed = []
    with pack.open("wb") as out:
        writer = PackWriter(out)
        for one in batch:
            try:
                source = one.path.open("rb")
            except FileNotFoundError:
                continue
            with source:
                index = one.path.with_suffix(".idx")
                samples = index.read_bytes() if index.exists() else b""
                ended_ms = one.path.stat().st_ctime_ns // 1_000_000  # jobs can set the other one
                writer.add(
                    source,
                    attempt=one.attempt,
                    run=one.run,
                    job=one.job,
                    ended_ms=ended_ms,
                    samples=samples,
                )
            packed.append(one)
        writer.close()
    return packed
