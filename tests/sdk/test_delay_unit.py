"""The edition at the time of submission decides the unit of a bare `delay`."""

import pytest

from titan.sdk import TitanJob, pipeline, task


@task
def nothing():
    pass


@pytest.mark.parametrize(
    ("edition", "delay", "delay_ms"),
    [(1, 60, 60), (2, "2", 2), (3, 60, 60_000), (3, "2", 2000), (3, 0.25, 250), (3, "5ms", 5)],
)
def test_a_bare_delay_is_in_seconds_from_edition_3(monkeypatch, edition, delay, delay_ms):
    job, delayed = TitanJob("a", command="true", delay=delay), nothing.options(delay=delay)
    monkeypatch.setenv("TITAN_EDITION", str(edition))
    with pipeline("later") as graph:
        delayed()
    assert [spec.delay_ms for spec in (job.to_spec(), *graph.specs())] == [delay_ms] * 2
