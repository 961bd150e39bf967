"""Full disks: a worker evicts its caches, and says when it waits for space on the masters."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from tests.exec.fake_master import FakeMaster
from tests.exec.running import StartWorker, bundle, log_text, result
from tests.exec.support import order, until
from tests.live_folders import matching
from titan.exec.files import attempts
from titan.exec.host import disk_space
from titan.limits import GIB


async def test_low_disk_space_evicts_caches_but_no_unsent_log(
    master: FakeMaster, start: StartWorker, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = SimpleNamespace(total=100 * GIB, free=50 * GIB)
    monkeypatch.setattr(disk_space, "shutil", SimpleNamespace(disk_usage=lambda _: disk))
    monkeypatch.setattr(disk_space, "_PERIOD_S", 0.01)
    running = await start()
    job = {"shell": b"cat a.txt | tee b", "bundle": bundle(master, a_txt="a")}
    master.say(order(1, artifacts_out=("b",), **job))
    await result(master, 1)
    master.takes_uploads.clear()
    master.say(order(2, shell=b"seq 199999"))
    await result(master, 2)

    def cached() -> list[object]:
        return [*running.data.glob("files/*"), *running.data.glob("bundles/*")]

    assert len(cached()) == 2
    disk.free = 0
    await until(lambda: not cached() and not matching(running.data, "logs/*/job1.*"), last=cached)
    disk.free = 50 * GIB
    master.say(order(3, **job))
    assert (await result(master, 3)).log == b"a"
    assert log_text(running, 2).endswith("9999\n")


async def test_a_job_says_that_it_waits_for_space_on_the_masters_and_then_completes(
    master: FakeMaster,
    start: StartWorker,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(attempts, "_SPACE_RETRY_S", 0.01)
    running = await start()
    master.is_full = True
    master.say(order(1, shell=b"echo a | tee b", artifacts_out=("b",)))
    waits = await until(lambda: running.worker._leader.heartbeat().waits)
    for text in (waits[1], log_text(running, 1), caplog.text):
        assert "waiting for disk space on the masters" in text
    master.is_full = False
    ended = await result(master, 1)
    assert (ended.exit_code, ended.artifacts.count) == (0, 1)
    assert ended.log.decode() == log_text(running, 1)
    assert not running.worker._leader.heartbeat().waits
