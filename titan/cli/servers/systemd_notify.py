"""What systemd is told of a service: that it is ready, and that it stops (`Type=notify`)."""

from __future__ import annotations

import contextlib
import functools
import os
import socket
from typing import Final

_VARIABLE: Final = "NOTIFY_SOCKET"


def tell(**facts: str) -> None:
    """Send facts such as `READY="1"`; nothing happens when nobody supervises this process."""
    address = _address()
    if not address:
        return
    text = "\n".join(f"{name}={value}" for name, value in facts.items())
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as to:
        to.sendto(text.encode(errors="replace"), address.replace("@", "\0", 1))


@functools.cache
def _address() -> str:
    """Taken out of the environment: what this process starts is no service of its supervisor's."""
    return os.environ.pop(_VARIABLE, "")
