"""The history keeps up with a busy task."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.master.archives import Archive
from tests.master.queues import ended, queued
from tests.master.test_history import archive, finished
from titan import limits
from titan.api.retention import SetPipelineRetention

__all__ = ["archive"]


class CountedTable(dict[Any, Any]):
    passes = 0

    def __iter__(self) -> Iterator[Any]:
        self.passes += 1
        return super().__iter__()

    def keys(self) -> Any:
        self.passes += 1
        return super().keys()

    def values(self) -> Any:
        self.passes += 1
        return super().values()


async def test_looking_up_a_key_makes_no_pass_over_the_segments(archive: Archive) -> None:
    calls = ended(archive, 3)
    for call in calls:
        await archive.writer.archive([call])
    table = archive.state.segments = CountedTable(archive.state.segments)
    assert await archive.reading().find(calls[0])
    table.passes = 0
    assert await archive.reading().find(calls[1])
    assert await archive.reading().find("new") is None
    assert await archive.reading("other").find(calls[1]) is None
    assert table.passes == 0


async def test_calls_of_one_segment_return_together_to_their_places(archive: Archive) -> None:
    calls = []
    for _ in range(6):
        calls += ended(archive, error="KeyError", options={"retries": 1})
        archive.wait(60_000)
        archive.run_job(calls[-1], "call", 1)
        queued(archive)
        finished(archive)
    tables = ("runs", "over", "dead")
    before = [list(getattr(archive.state, name)) for name in tables]
    await archive.writer.archive(calls[:4])
    await archive.writer.archive(calls[4:5])
    beside = [calls[0], calls[3], calls[4]]
    assert not await archive.writer.restore(calls[2], namespace="default", beside=beside)
    assert [call for call in calls if call not in archive.state.runs] == [calls[1], calls[4]]
    assert len(archive.files) == 3
    for call in calls:
        assert not await archive.writer.restore(call, namespace="default")
    assert [list(getattr(archive.state, name)) for name in tables] == before


@pytest.mark.parametrize("error", ["", "KeyError"])
async def test_a_busy_task_pushes_no_pipeline_out_of_memory(
    archive: Archive, monkeypatch: pytest.MonkeyPatch, error: str
) -> None:
    monkeypatch.setattr(limits, "FINISHED_RUNS_MAX", 6)
    others = finished(archive, name="hourly") + finished(archive, exit_code=1, name="nightly")
    calls = ended(archive, 16, error=error)
    await archive.lead()
    assert list(archive.state.runs) == others + calls[12:]


async def test_a_task_keeps_its_failures_longer_than_its_successes(archive: Archive) -> None:
    archive.do(SetPipelineRetention(name="mail", completed_ms=60_000))
    kept = []
    for _ in range(9):
        ended(archive)
        kept += ended(archive, error="KeyError") + ended(archive, name="sms")
    await archive.lead()
    await archive.enforce()
    assert len(await archive.ids()) == 27
    written = len(archive.files)
    archive.wait(60_000)
    await archive.enforce()
    await archive.lead()
    assert await archive.ids() == kept
    assert len(archive.files) == written, "no segment was rewritten"


async def test_successes_also_expire_in_segments_from_before_the_limit(archive: Archive) -> None:
    old, failed = ended(archive, 2), ended(archive, error="KeyError")
    archive.wait(600_000)
    new = ended(archive)
    await archive.writer.archive(old + failed + new)
    archive.do(SetPipelineRetention(name="mail", completed_ms=60_000))
    await archive.lead()
    assert await archive.ids() == failed + new
