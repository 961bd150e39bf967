"""A majority decides whose state is right."""

from __future__ import annotations

import pytest

from tests.consensus.sim import Cluster, small_limits
from titan import limits


@pytest.fixture(autouse=True)
def _small(monkeypatch: pytest.MonkeyPatch) -> None:
    small_limits(monkeypatch)
    monkeypatch.setattr(limits, "DIGEST_DISPUTE_S", 4.0)


def diverge(cluster: Cluster, *names: str) -> None:
    for name in names:
        cluster[name].machine.digest = name.encode() * 32
    cluster.write("A", *[f"k{i}=1" for i in range(20)])
    cluster.run(1)


def stopped(cluster: Cluster) -> str:
    assert all("state at index" in str(error) for _, error in cluster.fatal)
    return "".join(sorted(name for name, _ in cluster.fatal))


@pytest.mark.parametrize(("names", "odd"), [("ABC", "A"), ("ABC", "B"), ("ABCDE", "AD")])
def test_only_the_minority_stops(names: str, odd: str) -> None:
    c = Cluster(names)
    c.elect("A")
    diverge(c, *odd)
    c.run(5)
    assert stopped(c) == odd
    c.write(c.leader(), "after=1")
    c.run(1)
    assert "after" in c["C"].machine.data


def test_a_tie_waits_for_the_deciding_member() -> None:
    c = Cluster()
    c.elect("A")
    c.crash("C")
    diverge(c, "B")
    assert stopped(c) == ""
    c.restart("C")
    c.run(5)
    assert stopped(c) == "B"


def test_a_tie_that_nobody_decides_stops_both() -> None:
    c = Cluster()
    c.elect("A")
    c.crash("C")
    diverge(c, "B")
    c.run(5)
    assert stopped(c) == "AB"


def test_an_outvoted_member_stops_again_after_a_restart() -> None:
    c = Cluster()
    c.elect("A")
    diverge(c, "B")
    c.restart("B")
    c["B"].machine.digest = b"B" * 32
    c.run(5)
    assert stopped(c) == "BB"


def test_a_restarted_member_asks_again_for_the_deciding_vote() -> None:
    c = Cluster()
    c.elect("A")
    diverge(c, "B")
    c.crash("C")
    c.restart("C")
    c.restart("B")
    c["B"].machine.digest = b"B" * 32
    c.run(6)
    assert stopped(c) == "BB"


def test_discarded_entries_are_logged(caplog: pytest.LogCaptureFixture) -> None:
    c = Cluster()
    c.elect("A")
    c.crash("B")
    c.crash("C")
    c.write("A", "lost=1")
    index = c["A"].live.status.last_index
    c.crash("A")
    c.restart("B")
    c.restart("C")
    c.elect("B")
    c.restart("A")
    c.run(1)
    assert f"discarding log entries {index} to {index}" in caplog.text


def test_a_member_completes_a_long_entry_before_it_saves_its_diverged_state(monkeypatch) -> None:
    monkeypatch.setattr(limits, "APPLY_ROUND_S", 0)
    c = Cluster()
    c.elect("A")
    c.crash("C")
    diverge(c, "B")
    machine = c["B"].machine
    machine.stays_partial = True
    c["A"].propose("long=1")
    assert c.run(1, until=lambda: machine.is_partial)
    assert c.run(5, until=lambda: "B" in stopped(c))
    assert machine.freezing is not None
    assert machine.data["long"] == "1"
