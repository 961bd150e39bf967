"""The options with which a worker's operator decides where services may be published."""

from __future__ import annotations

import ipaddress
from typing import Final

import click

from titan.config import LOOPBACK, PORT_MAX
from titan.errors import UserError
from titan.limits import PUBLISH_HOSTS_MAX

NO_PORTS: Final = (0, 0)
UNPRIVILEGED_PORTS: Final = (1024, PORT_MAX)


def _hosts(_ctx: click.Context, _param: click.Parameter, given: tuple[str, ...]) -> tuple[str, ...]:
    if len(given) > PUBLISH_HOSTS_MAX:
        raise UserError(f"--publish-host can be given at most {PUBLISH_HOSTS_MAX} times")
    try:
        return tuple(dict.fromkeys(str(ipaddress.ip_address(one)) for one in given)) or (LOOPBACK,)
    except ValueError as why:
        raise UserError(f"--publish-host: {why}", hint="0.0.0.0 means all addresses") from None


def _ports(_ctx: click.Context, _param: click.Parameter, given: str) -> tuple[int, int] | None:
    if given in ("", "none"):
        return NO_PORTS if given else None
    first, dash, last = given.partition("-")
    last = last if dash else first
    if not (first.isdecimal() and last.isdecimal() and 0 < int(first) <= int(last) <= PORT_MAX):
        raise UserError(f"--publish-ports: invalid range {given!r}", hint="e.g. 8000-8999, or none")
    return int(first), int(last)


hosts_option = click.option(
    "--publish-host", "publish_hosts", multiple=True, metavar="IP", callback=_hosts,
    help="Address on which to open the ports that services publish; may be repeated. Anyone who "
    f"reaches it can connect.  [default: {LOOPBACK}]",
)  # fmt: skip
ports_option = click.option(
    "--publish-ports", default="", metavar="A-B", callback=_ports,
    help=f"Ports that services may publish here, or none.  [default: 1024-{PORT_MAX}; none for an "
    "ephemeral worker]",
)  # fmt: skip
