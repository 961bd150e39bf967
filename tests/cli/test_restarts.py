"""What `titan up` does when one of its processes ends."""

from __future__ import annotations

import errno

from titan.cli.servers.up import Restarts


class Member:
    """A process that ends when a test says so."""

    name = "worker-1"

    def __init__(self) -> None:
        self.exit_code: int | None = None
        self.starts = 0

    def start(self) -> None:
        self.exit_code = None
        self.starts += 1


def test_what_dies_is_started_again_after_a_wait_that_grows() -> None:
    member, restarts, now_s, said = Member(), Restarts(now_s=0), 5.0, []
    for _ in range(7):
        member.exit_code = -9
        said.append(restarts.look(member, now_s=now_s))
        assert restarts.look(member, now_s=now_s + 0.5) == ""
        assert member.exit_code == -9
        now_s += 30
        assert restarts.look(member, now_s=now_s) == ""
        assert member.exit_code is None
    assert member.starts == 7
    assert said[0] == "died (signal 9); restarting in 1 s"
    assert [line.split()[-2] for line in said] == ["1", "2", "4", "8", "16", "30", "30"]
    member.exit_code = 70
    assert "(exit code 70); restarting in 1 s" in restarts.look(member, now_s=now_s + 60)


def test_what_was_told_to_leave_stays_away() -> None:
    member, restarts = Member(), Restarts(now_s=0)
    member.exit_code = 0
    assert restarts.look(member, now_s=1) == "exited"
    assert restarts.look(member, now_s=100) == ""
    assert restarts.has_left(member)
    assert not member.starts


def test_what_cannot_be_started_now_is_tried_again() -> None:
    class Hungry(Member):
        has_memory = False

        def start(self) -> None:
            if not self.has_memory:
                raise OSError(errno.ENOMEM, "Cannot allocate memory")
            super().start()

    member, restarts = Hungry(), Restarts(now_s=0)
    member.exit_code = -9
    assert "restarting in 1 s" in restarts.look(member, now_s=1)
    assert "Cannot allocate memory" in restarts.look(member, now_s=2)
    member.has_memory = True
    assert restarts.look(member, now_s=3) == ""
    assert not member.starts
    assert restarts.look(member, now_s=32) == ""
    assert member.starts == 1
