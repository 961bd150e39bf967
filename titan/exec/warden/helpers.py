"""Programs that the worker runs for itself: package installers, container engines, probes.

They are the warden's children like jobs, so nothing of them outlives the worker, and their numbers are
negative, so that nobody takes one for an attempt. Every run has a deadline, or an owner that cancels it.
Output goes to a file.
"""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Protocol

from titan.exec.attempt_errors import NotPrepared
from titan.exec.host.job_user import JobUser
from titan.exec.warden.custody import Exit
from titan.ids import AttemptId
from titan.limits import TOOL_OUTPUT_BYTES_MAX

_GONE_PATIENCE_S: Final = 10.0  # a killed process is reaped well within it
_NOT_STARTED: Final = -1
_ROOT: Final = Path("/")


class Spawner(Protocol):
    """The part of the warden that is needed here."""

    def spawn(
        self,
        attempt: AttemptId,
        *,
        argv: Sequence[bytes],
        cwd: Path,
        env: Mapping[bytes, bytes],
        log: Path,
        how: Mapping[str, Any] | None = None,
    ) -> None:
        """Order a process."""

    def kill(self, attempt: AttemptId) -> None:
        """End it and what it started."""


class HelperFailed(NotPrepared):
    """A program that had to prepare the job ended badly."""


class HelperPrograms:
    """Runs them, and is the `ProcessOwner` of their keys."""

    def __init__(self, spawner: Spawner, *, folder: Path, user: JobUser | None = None) -> None:
        self._spawner = spawner
        self.user = user  # of `--run-as`
        self._folder = folder
        self._running: dict[AttemptId, asyncio.Future[int]] = {}
        self._problems: dict[AttemptId, str] = {}
        self._left: dict[AttemptId, list[str]] = {}
        self._last = 0
        folder.mkdir(parents=True, exist_ok=True)
        for left in folder.iterdir():
            left.unlink()

    async def run(
        self,
        argv: Sequence[str | bytes],
        *,
        env: Mapping[str, str] | Mapping[bytes, bytes],
        log: Path,
        timeout_s: float | None,
        cwd: Path = _ROOT,
        how: Mapping[str, Any] | None = None,
        user: JobUser | None = None,
        hidden: Sequence[bytes] = (),
        left: list[str] | None = None,
    ) -> int:
        """Run a program to its end; its exit code. Cancelling kills it. Raises `HelperFailed`.

        `how`: its spawn options. By default it runs as `user`, or else as that of `--run-as`; with `{}`,
        as the worker's.
        `hidden`: what its log must not show.
        `left`: gets the names of the programs that outlive it, if `how` has `tells_left`.
        """
        self._last -= 1
        key = AttemptId(self._last)
        over = self._running[key] = asyncio.get_running_loop().create_future()
        user = user or self.user
        how = user.how(key) if how is None and user is not None else how
        self._spawner.spawn(
            key,
            argv=[os.fsencode(word) for word in argv],
            cwd=cwd,
            env={os.fsencode(name): os.fsencode(value) for name, value in env.items()},
            log=log,
            how={**(how or {}), "hidden": list(hidden)} if hidden else how,
        )
        try:
            async with asyncio.timeout(timeout_s):
                code: int = await asyncio.shield(over)
        except TimeoutError:
            raise HelperFailed(f"{_name(argv)} timed out after {timeout_s:g} s") from None
        finally:
            if not over.done():
                self._spawner.kill(key)
                await asyncio.wait({over}, timeout=_GONE_PATIENCE_S)
            del self._running[key]
            problem = self._problems.pop(key, "")
            names = self._left.pop(key, [])
        if left is not None:
            left += names
        if problem:
            raise HelperFailed(f"{_name(argv)} could not be started: {problem}")
        return code

    async def ask(
        self,
        argv: Sequence[str],
        *,
        env: Mapping[str, str],
        timeout_s: float,
        how: Mapping[str, Any] | None = None,
        user: JobUser | None = None,
        bytes_max: int = TOOL_OUTPUT_BYTES_MAX,
    ) -> tuple[int, str]:
        """Run a program, and return its exit code and the end of its output."""
        fd, name = tempfile.mkstemp(dir=self._folder)
        os.close(fd)
        path = Path(name)
        try:
            code = await self.run(argv, env=env, log=path, timeout_s=timeout_s, how=how, user=user)
            return code, last_of(path, bytes_max=bytes_max)
        finally:
            path.unlink(missing_ok=True)

    def on_started(self, key: AttemptId, pid: int) -> None:
        """Nobody waits for that."""

    def on_left(self, key: AttemptId, names: list[str]) -> None:
        """The warden says that these programs have outlived it."""
        if key in self._running:
            self._left[key] = names

    def on_exited(self, key: AttemptId, exited: Exit) -> None:
        """The warden says that it has ended."""
        self._settle(key, exited[0])

    def on_start_failed(self, key: AttemptId, error: OSError) -> None:
        """The warden says that it could not be started."""
        self._problems[key] = error.strerror or ""
        self._settle(key, _NOT_STARTED)

    def _settle(self, key: AttemptId, code: int) -> None:
        over = self._running.get(key)
        if over is not None and not over.done():
            over.set_result(code)


def last_of(path: Path, *, bytes_max: int = TOOL_OUTPUT_BYTES_MAX) -> str:
    """The end of a file, as text."""
    try:
        with path.open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - bytes_max))
            return file.read().decode(errors="replace").strip()
    except OSError:
        return ""


def reason_in(text: str) -> str:
    """The line that says what went wrong: the first error among the last lines, else the last one."""
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    errors = [line for line in lines[-20:] if line.lower().startswith(("error", "docker:"))]
    return (errors or lines[-1:] or ["no output"])[0]


def _name(argv: Sequence[str | bytes]) -> str:
    return " ".join(map(os.fsdecode, argv[:4]))
