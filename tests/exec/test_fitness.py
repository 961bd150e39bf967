"""A worker that can start nothing leaves the work to others."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from tests.exec.fake_master import FakeMaster
from tests.exec.running import StartWorker, bundle, result
from tests.exec.support import CoreDriver, order, until
from titan.errors import Unavailable
from titan.exec.attempt_errors import NotPrepared
from titan.exec.core_events import UNFIT_WORKER, Report, Rest, Send, StartFailed
from titan.exec.host import fitness
from titan.exec.host.fitness import Fitness, is_own_trouble
from titan.exec.host.trees import remove_tree
from titan.limits import GIVEN_BACK_MAX, MIB, UNFIT_REST_FIRST_MS, UNFIT_REST_LAST_MS
from titan.wire.messages import AttemptReleased


def test_each_failure_after_a_rest_makes_the_next_one_longer(tmp_path: Path) -> None:
    fit, now_ms, rests = Fitness(tmp_path), 1_000_000, []
    for _ in range(9):
        rests.append(fit.failed("no folder", now_ms=now_ms))
        assert fit.failed("no folder", now_ms=now_ms + 1) == rests[-1] - 1  # of the same moment
        now_ms += rests[-1]
    assert rests[:3] == [UNFIT_REST_FIRST_MS * n for n in (1, 2, 4)]
    assert rests[-1] == UNFIT_REST_LAST_MS
    assert fit.rest(now_ms=now_ms) == (0, "")
    assert fit.failed("again", now_ms=now_ms + UNFIT_REST_LAST_MS + 1) == UNFIT_REST_FIRST_MS


def test_a_worker_without_room_on_its_disk_takes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fitness, "_room", lambda _: (3 * MIB, 64 * MIB))
    rest_ms, why = Fitness(tmp_path).rest(now_ms=0)
    assert rest_ms > 0
    assert why == "its disk has 3 MiB free"


def test_only_the_workers_own_trouble_is_held_against_it() -> None:
    assert is_own_trouble(OSError(errno.ENOSPC, "full"))
    assert not is_own_trouble(OSError(errno.ENAMETOOLONG, "a name of the project's"))
    assert _raised(Unavailable("cannot be kept"), within=OSError(errno.EROFS, "read-only"))
    assert not _raised(NotPrepared("no such Python"), within=FileNotFoundError(errno.ENOENT, "x"))


def _raised(error: Exception, *, within: Exception) -> bool:
    try:
        try:
            raise within
        except OSError:
            raise error from None
    except type(error) as seen:
        return is_own_trouble(seen)


def test_what_an_unfit_worker_cannot_start_is_given_back_and_spends_no_retry() -> None:
    core = CoreDriver(slots=1)
    core(order(1))
    failed = StartFailed(attempt=1, detail="no folder", cause=UNFIT_WORKER)
    assert core(failed) == [Rest("no folder"), Send(AttemptReleased(attempt=1))]


def test_a_job_that_no_worker_can_start_ends_at_last() -> None:
    core = CoreDriver(slots=1)
    core(order(1, number=GIVEN_BACK_MAX + 1))
    _, report = core(StartFailed(attempt=1, detail="disk full", cause=UNFIT_WORKER))
    assert isinstance(report, Report)
    assert report.result.cause == "not_prepared"


async def test_folders_that_a_cleaner_took_are_made_anew(
    master: FakeMaster, start: StartWorker, tmp_path: Path
) -> None:
    running = await start()
    files = bundle(master, go_sh="echo fine")
    master.say(order(1, file="go.sh", bundle=files))
    assert (await result(master, 1)).exit_code == 0
    await until(lambda: running.worker._parts._workspaces.is_ready(files))  # kept for the next job
    for folder in running.data.iterdir():
        if folder.is_dir():  # moved first: the worker may still be writing there
            remove_tree(folder.rename(tmp_path / f"deleted-{folder.name}"))
    master.say(order(2, file="go.sh", bundle=files))
    await until(lambda: master.released == [2])
    assert any(beat.rest_ms and beat.trouble for beat in master.beats)
    master.say(order(3, file="go.sh", bundle=files))
    assert (await result(master, 3)).log == b"fine\n"
