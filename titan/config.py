"""What people configure, in one place: addresses and defaults, with the checks that belong to them."""

from __future__ import annotations

import ipaddress
import os
from collections.abc import Iterable
from typing import Final

from titan.errors import UserError

MASTER_PORT: Final = 9090
HTTP_PORT: Final = 9080
DEFAULT_LISTEN: Final = f"127.0.0.1:{MASTER_PORT}"
DEFAULT_HTTP: Final = f"127.0.0.1:{HTTP_PORT}"
ALL_INTERFACES: Final = "*"  # as the host to bind: those of IPv4 and of IPv6
PORT_MAX: Final = 65_535


def has_fast_paths() -> bool:
    """False only in Titan's own tests, which compare the results with and without them."""
    return not os.environ.get("TITAN_TEST_NO_FAST_PATHS")


def split_address(address: str) -> tuple[str, int]:
    """("host", port) of "host:port" or "[v6]:port". Raises `UserError` naming what is wrong."""
    host, colon, port = address.rpartition(":")
    if not colon:
        host, port = address, ""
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
    return ":" in host and not host.startswith("[") and not is_ip(host)


def with_port(typed: str, *, port: int = MASTER_PORT) -> str:
    """Return "host:port" for an address whose port is optional. Raises `UserError`."""
    host = typed[1:-1] if typed.startswith("[") and typed.endswith("]") else typed
    address = join_address(host, port) if ":" not in host or is_ip(host) else typed
    split_address(address)
    return address


def split_addresses(text: str) -> tuple[str, ...]:
    """The addresses in "a,b:2", with ports, without repeats, in order; blanks and `;` divide them too."""
    parts = text.replace(",", " ").replace(";", " ").split()
    return tuple(dict.fromkeys(map(with_port, parts)))


def as_typed(addresses: Iterable[str]) -> str:
    """Return addresses as a list for `split_addresses`, without ports if all have the default."""
    listed = tuple(addresses)
    parts = [split_address(address) for address in listed]
    is_default = all(port == MASTER_PORT for _, port in parts)
    return ",".join((host for host, _ in parts) if is_default else listed)


def is_ip(host: str) -> bool:
    """Whether `host` is an IP address, and not a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


LOOPBACK: Final = "127.0.0.1"


def is_loopback(host: str) -> bool:
    """Whether only this machine can reach `host`."""
    return host == "localhost" or (is_ip(host) and ipaddress.ip_address(host).is_loopback)
