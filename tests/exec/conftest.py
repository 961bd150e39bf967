"""What tests of whole workers share."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from tests.exec.fake_master import FakeMaster
from tests.exec.running import Running, StartWorker
from tests.exec.support import until
from titan.exec.app import Worker
from titan.exec.config import WorkerConfig
from titan.exec.isolation.sandbox import Sandbox
from titan.exec.python import interpreters, project_recipe
from titan.exec.python.interpreters import Interpreters

_PYTHONS = (sys.executable, str(Path(sys.executable).resolve()))
_PROBED: dict[str, Any] = {}  # by program
_FITS: dict[tuple[Path, str], bool] = {}  # by interpreter and requested version


@pytest.fixture
async def master() -> AsyncIterator[FakeMaster]:
    fake = FakeMaster()
    await fake.open()
    yield fake
    await fake.close()


def _probe_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the first worker of a process starts this Python and bubblewrap to see what they are.

    Other interpreters, and probes as another user, are not remembered.
    """
    probe_python, ask_python, probe_sandbox = interpreters._probe, Interpreters.ask, Sandbox.probe

    def is_known(path: str, user: Any) -> bool:
        return user is None and path in _PYTHONS

    def python(path: str, *, env: Any, user: Any) -> Any:
        if not is_known(path, user):
            return probe_python(path, env=env, user=user)
        if path not in _PROBED:
            _PROBED[path] = probe_python(path, env=env, user=user)
        return _PROBED[path]

    async def ask(self: Interpreters, path: str) -> Any:
        if not is_known(path, self._tools.user):
            return await ask_python(self, path)
        return python(path, env=self._env, user=None)

    def sandbox(self: Sandbox, *binds: Any) -> str:
        if binds or self.user is not None:
            return probe_sandbox(self, *binds)
        if _PROBED.get(self.program) != "":
            _PROBED[self.program] = probe_sandbox(self)
        return _PROBED[self.program]

    async def is_own(self: Any, request: str) -> bool:
        key = (self._folder.scratch / "bin/python3").resolve(), request
        if self._folder.builder.user is not None or not _FITS.get(key):
            _FITS[key] = await is_own_python(self, request)
        return _FITS[key]

    is_own_python = project_recipe._Build._is_own_python
    monkeypatch.setattr(project_recipe._Build, "_is_own_python", is_own)
    monkeypatch.setattr(interpreters, "_probe", python)
    monkeypatch.setattr(Interpreters, "ask", ask)
    monkeypatch.setattr(Sandbox, "probe", sandbox)


@pytest.fixture
async def start(
    tmp_path: Path, master: FakeMaster, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[StartWorker]:
    _probe_once(monkeypatch)
    started: list[Running] = []

    async def start_worker(*, masters: tuple[str, ...] = (), **config: Any) -> Running:
        config.setdefault("data_dir", tmp_path / "data")
        config.setdefault("slots", 2)
        config.setdefault("container_engine", "none")
        config.setdefault("kill_grace_ms", 200)
        before = len(master.registers)
        worker = Worker(WorkerConfig(masters=masters or (master.address,), **config))
        running = Running(worker, config["data_dir"])
        started.append(running)
        await until(lambda: len(master.registers) > before or running.task.done())
        if not running.task.done():
            await until(lambda: master.beats or running.task.done())
        return running

    yield start_worker
    for running in started:
        if not running.task.done():
            await running.cancel()
