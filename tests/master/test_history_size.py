"""What an archived call costs on a master's disk."""

from __future__ import annotations

import hashlib
import random
from pathlib import Path

import pytest
from msgspec.structs import replace

from bench.titan.backlog import call_of
from tests.fsm import driver
from tests.master.archives import Archive
from titan import limits
from titan.api.jobs import AssignAttempt, FinishAttempt
from titan.ids import WorkerId, run_id_of
from titan.spec.labels import SUBMISSION_LABEL

TASKS = 30
CALLS = 4 * limits.HISTORY_SEGMENT_RUNS


def complete(archive: Archive, number: int, *, is_keyed: bool) -> None:
    """Make a call like those of `bench.titan.keyed_calls`. A key gives it a label of its own."""
    rng, attempt = random.Random(number), archive.state.next_attempt
    labels = {SUBMISSION_LABEL: hashlib.sha256(b"%d" % number).hexdigest()[:16]} if is_keyed else {}
    call = call_of(number, name=f"send_mail_{number % TASKS}")
    call = replace(call, run=run_id_of(rng.getrandbits(100)), owner="shop", labels=labels)
    archive.now_ms += 4
    archive.do(call)
    archive.do(AssignAttempt(run=call.run, job=call.jobs[0].id, worker=WorkerId("w1")))
    took_us = rng.randrange(10**3, 10**5)
    archive.now_ms += rng.randrange(4)
    used = {"duration_us": took_us, "cpu_us": rng.randrange(took_us), "memory_mb": 60}
    archive.do(FinishAttempt(attempt=attempt, exit_code=0, output=b"\xc0", **used))


@pytest.mark.parametrize(("is_keyed", "most_bytes"), [(False, 275), (True, 420)])
async def test_a_successful_call_takes_few_bytes_in_segments_and_index(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_keyed: bool, most_bytes: int
) -> None:
    monkeypatch.setattr(limits, "HISTORY_WAIT_S", 60)
    monkeypatch.setattr(limits, "FINISHED_RUNS_MAX", 0)
    monkeypatch.setattr(driver, "validate", lambda _state: None)  # It reads all runs each time.
    archive, sizes = Archive(tmp_path), []
    archive.join()
    for first in (0, CALLS):  # The first calls pay for the index's empty tables.
        async with archive.serving():
            for number in range(first, first + CALLS):
                complete(archive, number, is_keyed=is_keyed)
            await archive.lead()
            await archive.store.catch_up(None)
            assert archive.store._indexed == archive.state.segments.keys()
        index = sum(file.stat().st_size for file in archive.folder.iterdir())
        sizes.append(index + sum(map(len, archive.files.values())))
    assert not archive.state.runs
    each = (sizes[1] - sizes[0]) // CALLS
    assert each <= most_bytes, f"an archived call takes {each} bytes"
