"""What makes short jobs and commands quick, each by a count that a busy machine does not change."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.exec.support import CoreDriver, order
from tests.exec.test_warm_python import ENV, Scripts
from titan.limits import DEEP_PREFILL_PER_SLOT_MAX

_FAULTS_OF_CHILDREN = 8  # among the fields of /proc/PID/stat behind the name


class Counting(Scripts):
    passes = 0

    def on_slot_passed(self, attempt: int) -> None:
        self.passes += 1

    def page_faults(self) -> int:
        fields = Path(f"/proc/{self.warden.pid}/stat").read_text().rpartition(")")[2].split()
        return int(fields[_FAULTS_OF_CHILDREN])

    async def faults_of(self, script: str) -> int:
        before = self.page_faults()
        assert await self.run(script, env=ENV, is_warm=True) == (0, b"done\n")
        return self.page_faults() - before


@pytest.fixture
async def jobs(tmp_path: Path) -> AsyncIterator[Counting]:
    harness = Counting(tmp_path)
    yield harness
    await harness.warden.close()


def test_half_of_a_deep_queue_is_reported_together_while_the_other_half_runs() -> None:
    driver = CoreDriver(slots=1)
    attempts = range(1, 2 + DEEP_PREFILL_PER_SLOT_MAX)
    for attempt in attempts:
        driver(order(attempt))
    delayed = 0
    for attempt in attempts:
        driver.started(attempt)
        driver.ended(attempt)
        delayed += driver.core.may_delay(attempt, untold=delayed)
    assert delayed == 32


async def test_ten_jobs_on_standby_need_one_word_of_the_worker_and_never_overlap(
    jobs: Counting,
) -> None:
    argv = [b"/bin/sh", b"-c", b"mkdir slot && rmdir slot"]
    for key in range(1, 11):
        jobs.warden.spawn(
            key, argv=argv, cwd=jobs.root, env=ENV, log=jobs.log(key), how={"is_standby": True}
        )
    jobs.warden.release(1, passes_slot=True)
    assert await jobs.code(10) == 0
    assert (jobs.passes, list(jobs.exits)) == (9, list(range(1, 11)))


async def test_a_script_without_finalizers_copies_fewer_pages(jobs: Counting) -> None:
    await jobs.warm_up(ENV)
    plain = await jobs.faults_of("print('done')")
    finalized = await jobs.faults_of("print('done'); left = (n for n in ())")
    assert plain < 0.8 * finalized
