"""What people configure, in one place: addresses and defaults, with the checks that belong to them."""

from __future__ import annotations

import ipaddress
import os
from typing import Final

from titan.errors import UserError

DEFAULT_LISTEN: Final = "127.0.0.1:9090"
DEFAULT_HTTP: Final = "127.0.0.1:9080"
PORT_MAX: Final = 65_535


def has_fast_paths() -> bool:
    """False only in Titan's own tests, which compare the results with and without them."""
    return not os.environ.get("TITAN_TEST_NO_FAST_PATHS")


def split_address(address: str, *, default_port: int | None = None) -> tuple[str, int]:
    """("host", port) of "host:port" or "[v6]:port". Raises `UserError` naming what is wrong."""
    host, colon, port = address.rpartition(":")
    if not colon:
        host, port = address, ""
    if not port and default_port is not None:
        port = str(default_port)
    if (
        not host
        or not port.isdecimal()
        or int(port) > PORT_MAX
        or _is_cut_ipv6(host)
        or "/" in host
    ):
        if "//" in address:
            raise UserError(
                f"{address!r} is a URL, not a master address",
                hint="use the host:port of its --listen, e.g. 127.0.0.1:9090",
            )
        raise UserError(
            f"invalid address {address!r}",
            hint="write it as host:port, e.g. 127.0.0.1:9090 or [::1]:9090",
        )
    return host.removeprefix("[").removesuffix("]"), int(port)


def join_address(host: str, port: int) -> str:
    """ "host:port", with brackets around an IPv6 address: the way back from `split_address`."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _is_cut_ipv6(host: str) -> bool:
    """Whether a colon of the address itself was taken for the one before the port: "::1" has none."""
    if ":" not in host or host.startswith("["):
        return False
    try:
        ipaddress.IPv6Address(host)
    except ValueError:
        return True
    return False


def split_addresses(text: str) -> tuple[str, ...]:
    """The addresses in "a:1,b:2", checked, without repeats, in order; blanks and `;` divide them too."""
    parts = text.replace(",", " ").replace(";", " ").split()
    for part in parts:
        split_address(part)
    return tuple(dict.fromkeys(parts))


LOOPBACK: Final = "127.0.0.1"


def is_loopback(host: str) -> bool:
    """Whether only this machine can reach `host`."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False
