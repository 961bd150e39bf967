"""How often somebody may try to sign in: by name and by address, and fair to those who share an address.

Whoever has signed in from an address lately is let in there although others fail, from the same proxy or
at the same name: only wrong passwords are turned away. Nothing here tells whether a name exists.
"""

from __future__ import annotations

import time
from collections import OrderedDict

from titan.errors import NotSignedIn
from titan.limits import (
    SIGN_IN_KNOWN_MAX,
    SIGN_IN_TRIES_ADDRESS_MAX,
    SIGN_IN_TRIES_MAX,
    SIGN_IN_TRIES_NAME_MAX,
    SIGN_IN_WINDOW_S,
)


class Tries:
    """Wrong tries of the last minutes, at this master. A try counts until it turns out to be right."""

    def __init__(self) -> None:
        self._failed: OrderedDict[tuple[str, str], list[float]] = OrderedDict()
        self._welcome: OrderedDict[tuple[str, str], None] = OrderedDict()  # name and address

    def begin(self, *, name: str, address: str) -> NotSignedIn | None:
        """Count a try. Raises `NotSignedIn` when it may not be made at all.

        Answers the refusal for one that only the right password of somebody welcome passes.
        """
        if wait_s := self._wait_s((name, address), SIGN_IN_TRIES_MAX):
            raise _too_many(wait_s)
        wait_s = max(
            self._wait_s((name, ""), SIGN_IN_TRIES_NAME_MAX),
            self._wait_s(("", address), SIGN_IN_TRIES_ADDRESS_MAX),
        )
        for key in ((name, address), (name, ""), ("", address)):
            self._failed.setdefault(key, []).append(time.monotonic())
            self._failed.move_to_end(key)
        while len(self._failed) > SIGN_IN_KNOWN_MAX:
            self._failed.popitem(last=False)
        return _too_many(wait_s) if wait_s else None

    def is_welcome(self, *, name: str, address: str) -> bool:
        """Whether this person has signed in from there."""
        return (name, address) in self._welcome

    def passed(self, *, name: str, address: str) -> None:
        """The last try was right."""
        self._failed.pop((name, address), None)
        for key in ((name, ""), ("", address)):
            if recent := self._failed.get(key):
                recent.pop()
        self._welcome[name, address] = None
        self._welcome.move_to_end((name, address))
        if len(self._welcome) > SIGN_IN_KNOWN_MAX:
            self._welcome.popitem(last=False)

    def _wait_s(self, key: tuple[str, str], most: int) -> float:
        """How long until there may be another try; 0 when there may be one now."""
        now = time.monotonic()
        recent = [at for at in self._failed.get(key, ()) if now - at < SIGN_IN_WINDOW_S]
        if key in self._failed:
            self._failed[key] = recent[-most:]
        return SIGN_IN_WINDOW_S - (now - recent[-most]) if len(recent) >= most else 0.0


def _too_many(wait_s: float) -> NotSignedIn:
    return NotSignedIn(f"too many attempts; wait {wait_s:.0f} s")
