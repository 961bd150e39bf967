"""Workers as processes on this master's machine.

Each has a folder of its own under the master's data, named by its launch: `pid.json`, `log`, and `data`,
which is the worker's. It runs in its own session, so it outlives this master; one that starts again on
the same data finds it there (`Folder.process`) and either keeps it or, when nobody knows its launch any
more, ends it (`strays.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import ClassVar, Final

import msgspec
import psutil

from titan.common.atomic_files import replace_file
from titan.common.polling import Poll
from titan.limits import LAUNCHED_AT_ONCE_MAX, LAUNCHED_KEPT_MAX
from titan.providers import (
    LaunchStatus,
    Phase,
    PoolConfig,
    PoolStatus,
    Provider,
    ProviderContext,
    ProviderFailed,
    UserError,
    WorkerOrder,
    worker_command,
    write_token,
)

END_GRACE_S: Final = 5.0  # between TERM and KILL: its jobs are elsewhere by then
_POLL_S: Final = 0.05
_LAST_WORDS_BYTES: Final = 400


class _Pid(msgspec.Struct, frozen=True):
    pid: int
    created_s: float  # tells this process from a later one with the same number


class Folder:
    """What one launch has on disk."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.launch = path.name

    @property
    def log(self) -> Path:
        """What the worker says."""
        return self.path / "log"

    def note(self, pid: int) -> None:
        """Remember whose folder it is, for the next life of this master.

        The worker does so too: a master may die between starting it and noting it down.
        """
        with contextlib.suppress(psutil.NoSuchProcess):
            known = _Pid(pid, psutil.Process(pid).create_time())
            data = msgspec.json.encode(known)
            replace_file(self.path / "pid.json", data, durable=False, concurrent=True)

    def process(self) -> psutil.Process | None:
        """The worker's process, None when it has ended."""
        try:
            known = msgspec.json.decode((self.path / "pid.json").read_bytes(), type=_Pid)
            process = psutil.Process(known.pid)
            is_same = abs(process.create_time() - known.created_s) < 1
            return process if is_same and process.status() != psutil.STATUS_ZOMBIE else None
        except (OSError, msgspec.MsgspecError, psutil.Error):
            return None

    def last_words(self) -> str:
        """The end of its log, in one line."""
        try:
            text = self.log.read_bytes()[-_LAST_WORDS_BYTES:].decode(errors="replace")
        except OSError:
            return ""
        return " ".join(text.split("\n")[-4:]).strip()


class _Options(msgspec.Struct):
    """It has only the options of every provider."""


class LocalProvider(Provider):
    """Starts, finds and ends worker processes on this master's machine."""

    poll_s = 0.25
    admin_only = False  # released versions let operators set local pools
    _children: ClassVar[dict[int, subprocess.Popen[bytes]]] = {}  # of this process, by pid

    async def validate(self, pool: PoolConfig) -> None:
        """Reject options and secrets."""
        if pool.secret or "url" in pool.options:
            raise UserError("only a webhook has a URL and a secret")
        pool.parse(_Options)

    async def status(self, pool: PoolConfig, launches: Collection[str]) -> PoolStatus:
        """The launches that have exited here. Other masters may have more; `strays.py` ends orphans."""
        return PoolStatus(await asyncio.to_thread(self._exited, launches), is_complete=False)

    def _exited(self, launches: Collection[str]) -> dict[str, LaunchStatus]:
        return {
            folder.launch: LaunchStatus(Phase.GONE, f"its process ended: {folder.last_words()}")
            for folder in map(self.folder, launches)
            if (folder.path / "pid.json").exists() and folder.process() is None
        }

    async def launch(self, order: WorkerOrder) -> None:
        """Start the worker unless it runs already."""
        await asyncio.to_thread(self._launch, order)

    def _launch(self, order: WorkerOrder) -> None:
        folder = self.folder(order.launch)
        if folder.process() is not None:
            return
        if folder.path.exists():
            raise ProviderFailed(f"it exited before registering: {folder.last_words()}")
        if len(self.running()) >= LAUNCHED_AT_ONCE_MAX:
            raise ProviderFailed(
                f"{LAUNCHED_AT_ONCE_MAX} workers are already running on this machine"
            )
        try:
            self._start(folder, order)
        except OSError as error:
            raise ProviderFailed(f"cannot start a process: {error.strerror}") from None

    def _start(self, folder: Folder, order: WorkerOrder) -> None:
        folder.path.mkdir(parents=True, mode=0o751)  # for jobs that run as another user
        folder.log.touch(mode=0o640)
        token_file = folder.path / "token"
        write_token(order, token_file)
        command = worker_command(
            order,
            program=(sys.executable, "-P", "-m", "titan.cli.main"),
            data=str(folder.path / "data"),
            extra=("--launched-in", str(folder.path), "--log-file", str(folder.log)),
        )
        with folder.log.open("ab") as log, token_file.open("rb") as token:
            token_file.unlink()
            process = subprocess.Popen(
                command,
                stdin=token,
                stdout=log,
                stderr=log,
                start_new_session=True,
                env={**os.environ, "TITAN_TOKEN": ""},  # never the token of this master
            )
        self._children[process.pid] = process
        folder.note(process.pid)

    async def end(self, order: WorkerOrder) -> None:
        """End the worker's process if it runs here."""
        await self.end_folder(self.folder(order.launch))

    async def end_folder(self, folder: Folder) -> None:
        """TERM, patience, KILL; returns when the process is gone."""
        for number in (signal.SIGINT, signal.SIGKILL):
            process = folder.process()
            if process is None:
                break
            with contextlib.suppress(psutil.NoSuchProcess):
                process.send_signal(number)
            await Poll(_POLL_S, timeout_s=END_GRACE_S).until(lambda: not self._is_alive(folder))

    def _is_alive(self, folder: Folder) -> bool:
        self.reap()
        return folder.process() is not None

    def reap(self) -> None:
        """Take note of children that have ended, so that they do not stay as zombies."""
        for pid, child in list(self._children.items()):
            if child.poll() is not None:
                self._children.pop(pid, None)

    @property
    def _home(self) -> Path:
        return launched_home(self.context.data_dir)

    def folder(self, launch: str) -> Folder:
        """Where a launch is, whether it has been started here or not."""
        return Folder(self._home / launch)

    def folders(self) -> Iterator[Folder]:
        """Every launch that was started here and is remembered, oldest first."""
        if self._home.is_dir():
            for path in sorted(self._home.iterdir()):
                yield Folder(path)

    def running(self) -> list[Folder]:
        """Those whose process is alive."""
        self.reap()
        return [folder for folder in self.folders() if folder.process() is not None]

    def prune(self) -> None:
        """Drop the folders of all but the last few workers that have ended."""
        ended = [folder for folder in self.folders() if folder.process() is None]
        for folder in ended[: max(0, len(ended) - LAUNCHED_KEPT_MAX)]:
            shutil.rmtree(folder.path, ignore_errors=True)


def end_launched(data_dir: Path, *, patience_s: float = END_GRACE_S) -> None:
    """End every worker that a master with this data directory, running or dead, has started. Blocks."""
    provider = LocalProvider(ProviderContext(data_dir=data_dir))
    processes = [found for folder in provider.folders() if (found := folder.process()) is not None]
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.send_signal(signal.SIGINT)
    _, alive = psutil.wait_procs(processes, timeout=patience_s)
    for process in alive:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()
    psutil.wait_procs(alive, timeout=patience_s)


def launched_home(data_dir: Path) -> Path:
    """Where a master keeps the workers that it has started."""
    return data_dir / "launched"
