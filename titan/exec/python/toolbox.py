"""Installers that a project needs and Titan does not bring: Poetry, PDM and other versions of uv.

Each is fetched from the worker's index into an environment of its own. No setting of a job applies to
that, so namespaces share them, unless they have their own users and homes.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
from collections.abc import AsyncIterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from titan.exec.host.job_paths import copy_file
from titan.exec.host.job_user import JobUser
from titan.exec.python import installers
from titan.exec.python.builds import Builder, Contents, JobLog
from titan.exec.python.interpreters import Interpreter
from titan.exec.python.job_variables import Settings
from titan.exec.python.virtualenvs import VENV, Virtualenvs
from titan.wire.in_threads import undisturbed

_FOREIGN: Final = "foreign"  # in an environment: packages for another Python


class Toolbox:
    """Keeps them in `store`, and runs them with `python`."""

    def __init__(self, store: Virtualenvs, *, python: Interpreter) -> None:
        self.store, self._python = store, python.base_executable or python.path

    @contextlib.asynccontextmanager
    async def program(
        self, name: str, *, lines: Sequence[str], builder: Builder
    ) -> AsyncIterator[str]:
        """The path of a program of these requirements. Raises `BuildFailed` and `NotPrepared`."""
        recipe = _Tool(lines, python=self._python, user=builder.user)
        async with self._built(recipe, log=builder.log, user=builder.user) as folder:
            yield str(folder / "bin" / name)

    async def copy_msgspec(
        self, to: Path, *, version: str, platform: str, log: Path, user: JobUser | None
    ) -> None:
        """Put the worker's release of msgspec, built for another Python, into the folder `to`."""
        target = (f"--python-version={version}", f"--python-platform={platform}", "--no-build")
        recipe = _Tool(
            [f"msgspec=={msgspec.__version__}"], python=self._python, user=user, target=target
        )
        async with self._built(recipe, log=log, user=user) as folder:
            await undisturbed(_copy_package, folder / _FOREIGN, to)

    @contextlib.asynccontextmanager
    async def _built(
        self, recipe: _Tool, *, log: Path, user: JobUser | None
    ) -> AsyncIterator[Path]:
        acquire = partial(self.store.acquire, recipe, log=JobLog(log), user=user)
        found = await acquire()
        try:
            if not await undisturbed(found.is_intact):
                self.store.discard(found)
                changed, found = found, await acquire()
                self.store.release(changed)
            yield found.folder
        finally:
            self.store.release(found)

    @contextlib.asynccontextmanager
    async def uv(self, required: str, *, project: Path, builder: Builder) -> AsyncIterator[str]:
        """The path of a uv that the project accepts. `required` is its requirement for uv, if any."""
        own = installers.uv_program()
        check = [own, "--directory", str(project), "cache", "dir"]
        if not required or await builder.succeeds(check, env=builder.env):
            yield own
        else:
            async with self.program("uv", lines=[required], builder=builder) as path:
                yield path


def _copy_package(packages: Path, to: Path) -> None:
    """A job's user has built it, and the copy will be mounted, so links are refused."""
    (copy := to / "msgspec").mkdir()
    copy.chmod(0o755)
    for file in (packages / "msgspec").iterdir():
        if file.suffix in (".py", ".so"):
            copy_file(
                file, copy / file.name, top=packages.parents[1], bytes_max=file.lstat().st_size
            )
            (copy / file.name).chmod(0o644)


class _Tool:
    def __init__(
        self, lines: Sequence[str], *, python: str, user: JobUser | None, target: Sequence[str] = ()
    ) -> None:
        self._lines, self._python, self._target = lines, python, target
        self.source = " ".join(lines)
        parts = [python, lines, *target, *(user.cache_key if user else ())]
        self.digest = hashlib.sha256(json.dumps(parts).encode()).hexdigest()

    async def build(self, root: Path, builder: Builder) -> Contents:
        builder.say(f"fetching {self.source}")
        await undisturbed(installers.give_to, builder.user, root)
        env = installers.with_pip_indexes(installers.uv_env(builder, Settings({}, ())))
        # These are public packages, of which a site's second index may have only other versions.
        env.setdefault("UV_INDEX_STRATEGY", "unsafe-first-match")
        venv, options = str(root / VENV), installers.index_options(env)
        if self._target:
            options = [*options, *self._target, f"--target={venv}/{_FOREIGN}"]
        for words in (
            ["venv", "--no-project", "--python", self._python, venv],
            ["pip", "install", "--python", venv, *options, "--", *self._lines],
        ):
            argv = [installers.uv_program(), "--quiet", *words]
            await builder.run(argv, env=env, failure=f"{self.source} could not be installed")
        return Contents(source=self.source)
