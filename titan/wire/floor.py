"""The oldest release that works beside this one, and the refusal of older programs.

A rolling upgrade reaches back one release. Outside apply and the reading of stored data, code may assume
that every client, worker and master reads `FLOOR.version`, and that a leader's state has reached it.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from titan import __version__
from titan.errors import AccessDenied
from titan.wire.messages import ROLE_CLIENT, ROLE_JOINER, ROLE_WORKER, Hello, MasterInfo


class Release(NamedTuple):
    """A release of Titan, and the cluster version that it reads."""

    name: str
    version: int


FLOOR: Final = Release("0.7.0", version=12)

_STOP_ALL: Final = "stop all masters, then start the new release on their data directories"


def release_order(release: str) -> tuple[int, ...]:
    """Return a key that sorts releases. An unknown one is the oldest."""
    return tuple(map(int, re.findall("[0-9]{1,9}", release)[:3]))


def check_greeting(hello: Hello) -> None:
    """Raise `AccessDenied` if the caller's release is too old."""
    if release_order(hello.release) >= release_order(FLOOR.name):
        return
    release = hello.release or f"before {FLOOR.name}"
    if hello.role == ROLE_WORKER:
        hint = f"install Titan {__version__} on this machine, and restart the worker"
        raise _refusal(f"this worker runs Titan {release}", hint=hint)
    if hello.role in (ROLE_CLIENT, ROLE_JOINER):
        hint = f"install Titan {__version__} where this client runs"
        raise _refusal(f"this client runs Titan {release}", hint=hint)
    raise _refusal(f"the master at {hello.address} runs Titan {release}", hint=_STOP_ALL)


def check_master(master: MasterInfo) -> None:
    """Raise `AccessDenied` if this status is that of a master that is too old."""
    if (version := master.supports or master.version) < FLOOR.version:
        release = master.release or f"before {FLOOR.name}"
        what = f"the master at {master.address} runs Titan {release} (cluster version {version})"
        raise _refusal(what, hint=_STOP_ALL)


def _refusal(what: str, *, hint: str) -> AccessDenied:
    message = f"{what}, but Titan {__version__} works only with {FLOOR.name} and later"
    return AccessDenied(message, hint=hint, reason="too_old")
