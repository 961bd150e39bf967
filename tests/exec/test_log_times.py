"""When the lines of a log were written: for the result of a small one, and for readers."""

from __future__ import annotations

from pathlib import Path

from titan.exec.logs.store import LogStore
from titan.ids import AttemptId, JobId, RunId
from titan.limits import LOG_INLINE_SAMPLES_MAX, LOG_TIMES_PAGE_MAX
from titan.wire.log_text import read_samples
from titan.wire.log_times import inline_index, packed, times_from

RUN, JOB, ATTEMPT = RunId("r-1"), JobId("job"), AttemptId(1)


def test_a_small_log_takes_one_time_per_line_along(tmp_path: Path) -> None:
    store = LogStore(tmp_path, bytes_max=1000)
    with store.begin(RUN, JOB, ATTEMPT).open("ab", buffering=0) as file:
        for now_ms, piece in enumerate([b"a\n", b"b", b".", b".\n"], start=1):
            file.write(piece)
            list(store.sample(now_ms=now_ms * 1000))
        file.write(b"end")
    assert read_samples(store.times(RUN, JOB, ATTEMPT, offset=3)) == [(3000, 4), (4000, 6)]
    times = store.small_times(ATTEMPT, store.read_small(ATTEMPT), now_ms=9000)
    assert read_samples(times) == [(1000, 2), (2000, 3), (9000, 9)]


def test_a_short_job_has_its_times_without_an_index_file(tmp_path: Path) -> None:
    store = LogStore(tmp_path, bytes_max=1000)
    path = store.begin(RUN, JOB, ATTEMPT)
    path.write_bytes(b"a\n")
    list(store.sample(now_ms=1000))
    assert read_samples(store.times(RUN, JOB, ATTEMPT, offset=0)) == [(1000, 2)]
    assert read_samples(store.small_times(ATTEMPT, b"a\n", now_ms=1500)) == [(1000, 2)]
    store.end(ATTEMPT, now_ms=1500)
    assert list(path.parent.iterdir()) == [path]


def test_too_many_times_are_thinned_and_still_cover_the_last_line() -> None:
    kept = read_samples(inline_index(b"\n" * 4001, [(n, n) for n in range(1, 4002)]))
    assert LOG_INLINE_SAMPLES_MAX // 2 < len(kept) <= LOG_INLINE_SAMPLES_MAX
    assert kept[-1] == (4001, 4001)


def test_pages_of_a_long_index_leave_nothing_out() -> None:
    samples = [(n, n) for n in range(1, LOG_TIMES_PAGE_MAX + 10)]
    index, newer = packed(samples[:-1]) + b"cut", samples[-1:]
    first = read_samples(times_from(index, 0, newer=newer))
    assert len(first) == LOG_TIMES_PAGE_MAX
    assert first + read_samples(times_from(index, first[-1].size, newer=newer)) == samples
