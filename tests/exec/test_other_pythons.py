"""Pythons that a worker must download: where they go, and who waits for them."""

import asyncio
import os
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tests.exec.support import until
from titan.exec.attempt_errors import NotPrepared
from titan.exec.host.job_user import JobUser
from titan.exec.python import callers, installers


async def test_only_the_first_call_waits_for_a_download_that_fails(monkeypatch):
    async def acquire(*_, **__):
        tries.append(answer := asyncio.get_running_loop().create_future())
        return await answer

    def can_build():
        return asyncio.wait_for(pythons.can_build(Mock(digest="a"), Mock()), 10)

    tries, built = [], SimpleNamespace(contents=SimpleNamespace(lacks_msgspec=False))
    monkeypatch.setattr(callers, "_LOOK_AGAIN_S", 0)
    pythons = callers.CallerPythons(Mock(acquire=acquire), own_version="3.11.2")
    first = asyncio.create_task(can_build())
    (await until(lambda: tries))[0].set_exception(NotPrepared("no network"))
    assert [await first, await can_build(), await can_build()] == [False] * 3
    await until(lambda: tries[1:])
    assert len(tries) == 2

    tries[1].set_result(built)
    await until(lambda: pythons._store.release.called)
    last = asyncio.create_task(can_build())
    (await until(lambda: tries[2:]))[0].set_result(built)
    assert await last
    await pythons.close()


@pytest.mark.skipif(os.geteuid() != 0, reason="--run-as needs root")
def test_only_a_user_without_a_usable_home_gets_a_folder_for_pythons(tmp_path):
    def variables(home, **env):
        user = JobUser.find("nobody")._replace(home=str(home))
        return installers.folder_for_pythons(user, tmp_path / "pythons", env=env)

    assert variables("/tmp") == variables("/nonexistent", UV_PYTHON_INSTALL_DIR="/opt") == {}
    for home in ("/nonexistent", "/"):
        folder = Path(variables(home)["UV_PYTHON_INSTALL_DIR"])
        assert (folder.parent, folder.owner()) == (tmp_path / "pythons", "nobody")
