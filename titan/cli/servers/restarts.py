"""Which members of a local cluster are started again, and when: those that ended by a fault.

Pure but for the members themselves: time is an argument. One that ends again and again waits longer.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Protocol

from titan.backoff import Backoff

_BACKOFF_S: Final = Backoff(1.0, cap=30.0)
_STEADY_S: Final = 60.0  # who lived so long begins with the shortest wait again


class Process(Protocol):
    """A member, as far as it is needed here."""

    name: str

    @property
    def exit_code(self) -> int | None:
        """None while it runs."""

    def start(self) -> None:
        """Start it once more."""


@dataclass(slots=True)
class _Life:
    began_s: float
    restarts: int = 0  # since it last ran steadily
    due_s: float | None = None  # while it waits to be started again


class Restarts:
    """Restarts members that died, with backoff. All members run when it is made."""

    def __init__(self, *, now_s: float) -> None:
        self._now_s = now_s
        self._lives: dict[str, _Life] = {}
        self._left: set[str] = set()  # told to go, by whomever

    def look(self, member: Process, *, now_s: float) -> str:
        """Start the member if it is time to; what to say of it, "" when it was said."""
        life = self._lives.setdefault(member.name, _Life(self._now_s))
        code = member.exit_code
        if code is None or member.name in self._left:
            return ""
        if code == 0:
            self._left.add(member.name)
            return "exited"
        if life.due_s is None:
            if now_s - life.began_s >= _STEADY_S:
                life.restarts = 0
            wait_s = _BACKOFF_S.delay(life.restarts)
            life.due_s, life.restarts = now_s + wait_s, life.restarts + 1
            how = f"signal {-code}" if code < 0 else f"exit code {code}"
            return f"died ({how}); restarting in {wait_s:.0f} s"
        if now_s >= life.due_s:
            try:
                member.start()
            except OSError as error:  # no memory or no room: what took them may be what ended it
                life.due_s = now_s + _BACKOFF_S.cap
                return f"failed to start ({error.strerror}); retrying in {_BACKOFF_S.cap:.0f} s"
            life.began_s, life.due_s = now_s, None
        return ""

    def has_left(self, member: Process) -> bool:
        """Whether it ended in peace, and stays away."""
        return member.name in self._left
