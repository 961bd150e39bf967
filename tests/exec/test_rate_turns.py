"""The schedule of calls that have waited for their process."""

from titan.exec.lifecycle.rate_turns import Backlog
from titan.spec.model import Rate


def starts(arrivals, *, loaded_s, **fields):
    rate, backlog, found = Rate(name="api", **fields), Backlog(lag_s=loaded_s), [loaded_s]
    for arrived_s in arrivals:
        found.append(max(found[-1], backlog.due_s(rate, arrived_s=arrived_s)))
        backlog.note(rate, now_s=found[-1], is_late=True)
    return found[1:]


def test_late_calls_keep_their_rate_and_catch_up():
    found = starts([0, 0, 1, 1, 2, 5, 9], loaded_s=4, limit=10, units="5", period_ms=1000)
    assert found == [4, 4, 5, 5, 6, 6, 9]


def test_a_call_that_a_refund_has_admitted_does_not_wait_a_whole_period():
    assert starts([0, 10], loaded_s=4, limit=1, period_ms=3_600_000) == [4, 14]
