"""Virtual environments on the worker: built once for a digest, shared by every job that asks for it.

Owns the folder of environments. A digest covers the interpreter, the lines of requirements and what a
job tells pip by its environment, so that no job can choose the packages of another. An environment is
built where it stays, since scripts in it name their folder, and counts only once its mark is written.
One build serves all that wait; it ends with the last of them. The least recently used are removed.
Each can import Titan although it is not installed there: scripts use it as functions do.
Jobs run in clones (`layers.py`). A seal detects a change that reached the environment anyway.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import hashlib
import json
import logging
import os
import shutil
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from titan.exec.functions import import_path
from titan.exec.host.job_user import JobUser
from titan.exec.isolation.limits import NotPrepared
from titan.exec.launch.command_line import LIBRARY, PACKAGE_ROOT
from titan.exec.python.interpreters import Interpreter
from titan.exec.python.layouts import shebang
from titan.exec.warden.helpers import HelperFailed, HelperPrograms, last_of, reason_in
from titan.exec.workspaces.trees import below
from titan.limits import BUILD_LOG_BYTES_MAX

log = logging.getLogger(__name__)

_MARK: Final = "complete"
_LINES: Final = "requirements.txt"
_BUILD_LOG: Final = "build.log"
_VENV: Final = "venv"
_LENDER: Final = "_titan_of_the_worker"
_FOLLOW_S: Final = 0.1  # how late a line of the build reaches the job's log
# What a job may tell pip: where packages are and which. The rest names files of the worker.
_OF_JOBS: Final = (
    "PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL", "PIP_FIND_LINKS", "PIP_NO_INDEX", "PIP_NO_BINARY",
    "PIP_ONLY_BINARY", "PIP_PRE", "PIP_PREFER_BINARY", "PIP_RETRIES", "PIP_TIMEOUT",
    "PIP_TRUSTED_HOST",
)  # fmt: skip
_PIP_SCRIPT: Final = b"import runpy\nrunpy.run_module('pip', run_name='__main__', alter_sys=True)\n"
_PIP_OPTIONS: Final = ("--disable-pip-version-check", "--no-input")


def of_pip(job_env: Mapping[str, str]) -> dict[str, str]:
    """What a job tells pip; it makes the environment the job's own."""
    return {name: value for name, value in job_env.items() if name in _OF_JOBS}


@dataclass(slots=True)
class Virtualenv:
    """One built environment."""

    digest: str
    root: Path
    seal: str
    used: int = 0  # a counter, not a clock
    users: int = 0

    @property
    def folder(self) -> Path:
        """The virtual environment itself."""
        return self.root / _VENV

    @property
    def python(self) -> str:
        """Its interpreter."""
        return str(self.folder / "bin" / "python")

    def is_intact(self) -> bool:
        """Whether its files are as they were built. Blocks; for a thread."""
        try:
            return _seal_of(self.folder) == self.seal
        except OSError:
            return False


@dataclass(slots=True)
class _Build:
    root: Path
    task: asyncio.Task[Virtualenv]
    waiters: int = 0


class Virtualenvs:
    """See the module."""

    def __init__(
        self,
        root: Path,
        *,
        tools: HelperPrograms,
        env: Mapping[str, str],
        count_max: int,
        build_s: float,
        on_removed: Callable[[Virtualenv], None],
    ) -> None:
        self._root = root
        self._tools = tools
        self._env = dict(env)  # of builds: the worker's own settings for pip and proxies
        self._count_max = count_max
        self._build_s = build_s
        self._on_removed = on_removed
        self._built: dict[str, Virtualenv] = {}
        self._builds: dict[str, _Build] = {}
        self._removals: set[asyncio.Task[None]] = set()
        self._uses = 0
        root.mkdir(parents=True, exist_ok=True)
        self._load()

    async def acquire(
        self,
        python: Interpreter,
        lines: Sequence[str],
        *,
        job_env: Mapping[str, str],
        log_to: Path,
        wheels_only: bool = False,
    ) -> Virtualenv:
        """The environment with these requirements, kept until `release`. Raises `NotPrepared`.

        What a build prints is appended to `log_to` while it goes on. With `wheels_only` no code of
        a package runs while it is built.
        """
        own = of_pip(job_env)
        if wheels_only:
            own.pop("PIP_NO_BINARY", None)
            own["PIP_ONLY_BINARY"] = ":all:"
        digest = digest_of(python, lines, own)
        while not self._is_here(digest):  # it may go again before its waiter wakes up
            await self._join(digest, python, lines, own=own, log_to=log_to)
        found = self._built[digest]
        self._uses += 1
        found.used = self._uses
        found.users += 1
        os.utime(found.root / _MARK)  # the order of use survives the worker
        return found

    def _is_here(self, digest: str) -> bool:
        """Whether it is built, and nobody has removed it."""
        found = self._built.get(digest)
        if found is not None and not ((found.root / _MARK).exists() and found.folder.is_dir()):
            self.discard(found)
            return False
        return found is not None

    def adopt(self, digest: str) -> Virtualenv | None:
        """The environment that an adopted attempt runs in, kept until `release`."""
        found = self._built.get(digest)
        if found is not None:
            found.users += 1
        return found

    def release(self, environment: Virtualenv) -> None:
        """A job that had it is over."""
        environment.users -= 1
        self._remove_if_unused(environment)

    def discard(self, environment: Virtualenv) -> None:
        """Give it to no further job, and delete it after its last one."""
        if self._built.get(environment.digest) is environment:
            del self._built[environment.digest]
            self._remove_if_unused(environment)

    def _remove_if_unused(self, environment: Virtualenv) -> None:
        if not environment.users and self._built.get(environment.digest) is not environment:
            self._on_removed(environment)
            self._remove_later(environment.root)

    async def evict(self) -> bool:
        """Delete the least recently used idle environment. Returns whether there was one."""
        idle = [one for one in self._built.values() if not one.users and one.used]
        if idle:
            self.discard(min(idle, key=lambda one: one.used))
            await asyncio.wait(self._removals)
        return bool(idle)

    async def close(self) -> None:
        """Stop building and removing."""
        tasks = [*(build.task for build in self._builds.values()), *self._removals]
        for build in self._builds.values():
            build.task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    # --- building -----------------------------------------------------------------------------

    async def _join(
        self,
        digest: str,
        python: Interpreter,
        lines: Sequence[str],
        *,
        own: Mapping[str, str],
        log_to: Path,
    ) -> None:
        build = self._builds.get(digest)
        if build is None:
            build = self._begin(digest, python, lines, own=own)
        build.waiters += 1
        follower = asyncio.create_task(
            _follow(build.root / _BUILD_LOG, log_to), name=f"follow build {digest[:12]}"
        )
        try:
            await asyncio.shield(build.task)
        except asyncio.CancelledError:
            if build.task.cancelled():
                raise NotPrepared("its environment build was stopped") from None
            raise
        finally:
            build.waiters -= 1
            if not build.waiters and not build.task.done():
                build.task.cancel()  # nobody wants it any more
                self._builds.pop(digest, None)
            follower.cancel()
            await asyncio.gather(follower, return_exceptions=True)

    def _begin(
        self, digest: str, python: Interpreter, lines: Sequence[str], *, own: Mapping[str, str]
    ) -> _Build:
        root = self._root / f"{digest[:24]}-{time.time_ns():x}"  # never the same place twice
        task = asyncio.create_task(
            self._build(digest, root, python, lines, own=own), name=f"build {digest[:12]}"
        )
        build = self._builds[digest] = _Build(root, task)
        task.add_done_callback(lambda done: self._build_over(digest, build, done))
        return build

    def _build_over(self, digest: str, build: _Build, done: asyncio.Task[Virtualenv]) -> None:
        if self._builds.get(digest) is build:
            del self._builds[digest]
        if done.cancelled() or done.exception() is not None:
            self._remove_later(build.root)

    async def _build(
        self,
        digest: str,
        root: Path,
        python: Interpreter,
        lines: Sequence[str],
        *,
        own: Mapping[str, str],
    ) -> Virtualenv:
        root.mkdir()
        (root / _LINES).write_text("".join(f"{line}\n" for line in lines))
        user = self._tools.user
        if user is not None:
            os.chown(root / _LINES, user.uid, -1)
            os.chown(root, user.uid, -1)
        deadline = time.monotonic() + self._build_s
        for argv in _steps(root, python):
            left_s = max(0.1, deadline - time.monotonic())
            code = await self._tools.run(
                argv, env={**self._env, **own}, log=root / _BUILD_LOG, timeout_s=left_s
            )
            if code:
                said = reason_in(last_of(root / _BUILD_LOG))
                raise HelperFailed(f"its Python environment could not be built: {said}")
        seal = await asyncio.to_thread(_finish, root, python, user)
        about = {"digest": digest, "python": python.path, "seal": seal, "pip": python.pip_folder}
        mark = root / f"{_MARK}.new"
        mark.write_text(json.dumps(about))
        mark.replace(root / _MARK)
        environment = self._built[digest] = Virtualenv(digest, root, seal)
        self._make_room(besides=environment)
        return environment

    # --- the folder ---------------------------------------------------------------------------

    def _make_room(self, *, besides: Virtualenv) -> None:
        idle = sorted(
            (one for one in self._built.values() if not one.users and one is not besides),
            key=lambda one: one.used,
        )
        for environment in idle[: max(0, len(self._built) - self._count_max)]:
            self.discard(environment)

    def _remove_later(self, root: Path) -> None:
        with contextlib.suppress(OSError):
            (root / _MARK).unlink(missing_ok=True)  # half removed is not built
        task = asyncio.create_task(
            asyncio.to_thread(shutil.rmtree, root, ignore_errors=True), name=f"remove {root.name}"
        )
        self._removals.add(task)
        task.add_done_callback(self._removals.discard)

    def _load(self) -> None:
        """Take over what an earlier life built, the least recently used first; remove the rest.

        An environment without a seal is removed too: jobs of older workers could install into it.
        """
        found: list[tuple[float, Path, str, str]] = []
        for root in self._root.iterdir():
            try:
                mark = root / _MARK
                about = json.loads(mark.read_text())
                entry = (mark.stat().st_mtime, root, about["digest"], about["seal"])
                _lend_titan(
                    root, about["pip"]
                )  # it may lie elsewhere since the worker was upgraded
                found.append(entry)
            except (OSError, ValueError, KeyError):
                shutil.rmtree(root, ignore_errors=True)
        for _used, root, digest, seal in sorted(found):
            self._uses += 1
            self._built[digest] = Virtualenv(digest, root, seal, used=self._uses)


def digest_of(python: Interpreter, lines: Iterable[str], own: Mapping[str, str]) -> str:
    """What makes two environments the same."""
    parts = [python.version, python.path, sorted(set(lines)), sorted(own.items())]
    return hashlib.sha256(json.dumps(parts).encode("utf-8", "surrogatepass")).hexdigest()


def _steps(root: Path, python: Interpreter) -> list[list[str]]:
    """The commands that build one. An installed pip is faster than a copy in every environment."""
    venv = root / _VENV
    lines = str(root / _LINES)
    if python.pip_folder:
        return [
            [python.path, "-m", "venv", "--without-pip", str(venv)],
            [python.path, "-m", "pip", "--python", str(venv / "bin" / "python"), "install",
             *_PIP_OPTIONS, "-r", lines],
        ]  # fmt: skip
    return [
        [python.path, "-m", "venv", str(venv)],
        [str(venv / "bin" / "python"), "-m", "pip", "install", *_PIP_OPTIONS, "-r", lines],
    ]


def _finish(root: Path, python: Interpreter, user: JobUser | None) -> str:
    """Add Titan and pip to a new environment. Returns its seal."""
    _lender_source()  # read as the worker: the user of jobs may not have access
    with contextlib.nullcontext() if user is None else user.acting(0):
        _lend_titan(root, python.pip_folder)
        _add_pip_scripts(root / _VENV / "bin")
    if user is not None:
        _take_back(root)
    return _seal_of(root / _VENV)


def _add_pip_scripts(folder: Path) -> None:
    """Without them a job's `pip` would be the next one in PATH, and install there."""
    for python in list(folder.glob("python*")):
        script = folder / python.name.replace("python", "pip")
        if python.is_symlink() and not script.exists():
            script.write_bytes(shebang(folder / "python") + _PIP_SCRIPT)
            script.chmod(0o755)


def _seal_of(folder: Path) -> str:
    """A digest of the path, size, mode and modification time of every installed file."""
    files = []
    for entry in below(folder):
        is_generated = "/__pycache__/" in entry.path or entry.name.startswith(_LENDER)
        if not (is_generated or entry.is_dir(follow_symlinks=False)):
            seen = entry.stat(follow_symlinks=False)
            files.append((entry.path, seen.st_size, seen.st_mode, seen.st_mtime_ns))
    return hashlib.sha256(json.dumps(sorted(files)).encode()).hexdigest()


def _lend_titan(root: Path, pip_folder: str) -> None:
    """Let the environment's Python find the worker's Titan and pip when it has none itself.

    A `.pth` file is run whenever that Python starts, however a job starts it. What it imports is a copy, so
    that nothing of Titan is loaded by jobs that do not ask for it.
    """
    line = (  # a bytecode file would count as a change of the job's layer
        "import sys; was = sys.dont_write_bytecode; sys.dont_write_bytecode = True; "
        f"import {_LENDER}; sys.dont_write_bytecode = was; "
        f"{_LENDER}.lend({PACKAGE_ROOT!a}, {LIBRARY!a}, {pip_folder!a})\n"
    )
    for packages in (root / _VENV).glob("lib/python*/site-packages"):
        for suffix, text in ((".py", _lender_source()), (".pth", line)):
            fresh = packages / f"{_LENDER}.new"  # running jobs have hard links to the old file
            fresh.unlink(missing_ok=True)
            fresh.write_text(text)
            fresh.chmod(0o644)
            fresh.replace(fresh.with_suffix(suffix))


@functools.cache
def _lender_source() -> str:
    return Path(import_path.__file__).read_text()


async def _follow(source: Path, target: Path) -> None:
    """Append what is written to `source`, within bounds, until cancelled; then what is left of it."""
    at = 0
    try:
        while True:
            at += _copy_on(source, target, at=at)
            await asyncio.sleep(_FOLLOW_S)
    finally:
        _copy_on(source, target, at=at)


def _copy_on(source: Path, target: Path, *, at: int) -> int:
    if at >= BUILD_LOG_BYTES_MAX:
        return 0
    try:
        with source.open("rb") as file:
            file.seek(at)
            piece = file.read(BUILD_LOG_BYTES_MAX - at)
        if piece:
            with target.open("ab", buffering=0) as out:
                out.write(piece)
    except OSError:
        return 0  # not begun yet, or no space: the build itself says so
    return len(piece)


def _take_back(root: Path) -> None:
    """What the jobs' user has built is the worker's from now on: no job changes it for others."""
    for entry in below(root):
        os.chown(entry.path, 0, 0, follow_symlinks=False)
    os.chown(root, 0, 0)
    root.chmod(0o755)
