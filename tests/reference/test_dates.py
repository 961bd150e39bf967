"""Whatever happens to pipelines that depend on each other by date, they end as a sequential run does."""

from __future__ import annotations

import pytest

from tests.reference.dates import DateScenario
from tests.reference.intervals import IntervalScenario
from tests.sizes import LONG


@pytest.mark.parametrize("seed", range(1000 if LONG else 8))
def test_every_date_ends_with_the_result_of_a_sequential_run(seed: int) -> None:
    DateScenario(seed).play()


@pytest.mark.parametrize("seed", range(200 if LONG else 2))
def test_without_repairs_every_date_runs_once(seed: int) -> None:
    DateScenario(seed, is_calm=True).play()


@pytest.fixture
def unvalidated(monkeypatch: pytest.MonkeyPatch) -> None:
    """Checking hundreds of runs after every entry is slow, so these scenarios check once, at the end."""
    monkeypatch.setattr("tests.fsm.driver.validate", lambda _state: None)


@pytest.mark.usefixtures("unvalidated")
def test_an_outdated_result_without_an_interval_is_replaced_only_once() -> None:
    DateScenario(182).play()


@pytest.mark.usefixtures("unvalidated")
@pytest.mark.parametrize("seed", range(60 if LONG else 5))
def test_each_row_is_counted_once_whatever_the_calendars(seed: int) -> None:
    IntervalScenario(seed).play()


@pytest.mark.usefixtures("unvalidated")
@pytest.mark.parametrize("seed", range(60 if LONG else 4))
def test_schedule_changes_leave_neither_gaps_nor_overlaps(seed: int) -> None:
    IntervalScenario(seed, is_calm=True).play()


@pytest.mark.parametrize("seed", range(24) if LONG else (9, 12))
def test_an_offset_of_a_day_follows_the_clocks(seed: int) -> None:
    IntervalScenario(seed, zone="Europe/Berlin").play()
