"""Finds a master's own entry in `--peers`, so that all founders can have the same command line."""

from __future__ import annotations

import fcntl
import os
import socket
import time
from collections.abc import Callable, Sequence
from itertools import count, islice
from pathlib import Path
from typing import Final

from titan.cli.servers import layout
from titan.config import DEFAULT_LISTEN, HTTP_PORT, as_typed, is_loopback, split_address
from titan.errors import UserError
from titan.files.data_folders import NODE_WORKER
from titan.files.lasting_folders import user_data_folder

# Jobs of other users must reach the folder of a worker that root starts, but not the master's.
WORKERS_OF_ROOT: Final = Path("/var/lib/titan-nodes")
_RESOLVE_S: Final = 1.0


def data_of(address: str) -> Path:
    """Return the default data directory of the founder with this address."""
    return user_data_folder() / "titan-nodes" / "-".join(map(str, split_address(address)))


def check_no_other_node(address: str, *, peers: Sequence[str]) -> None:
    """Raise `UserError` if a node without data may be a second start of one on this machine.

    A forgotten sudo, or another spelling of the address, would otherwise create a second cluster.
    """
    if data_of(address).exists() or len(_on_this_machine(peers)) > 1:
        return
    homes = [data_of(address).parent]
    if os.geteuid() == 0 and (person := os.environ.get("SUDO_USER")):
        homes.append(Path(os.path.expanduser(f"~{person}"), ".local/share", homes[0].name))  # noqa: PTH111
    found = [marker.parent for home in homes for marker in sorted(home.glob(f"*/{NODE_WORKER}"))]
    found += WORKERS_OF_ROOT.glob("*") if os.geteuid() else ()
    installed = layout.data_of("titan-node")
    if installed.exists() and not (os.access(installed, os.R_OK) and not any(installed.iterdir())):
        found.append(installed)
    if found:
        raise UserError(
            f"this machine already has a node, with files in {found[0]}",
            hint="start that one as before: as the same user, with the same --peers. Root can "
            "continue it with its directory as --data, and a second node needs its own",
        )


def own_address(peers: Sequence[str], *, has_data: bool, say: Callable[[str], None]) -> str:
    """Return the address among the peers that this process is to take. Raises `UserError`.

    Of several on this machine, it is the first that no other master has taken. A data directory
    belongs to one address, so that choice is only made together with the default directory.
    """
    own = _once_resolved(peers, say=say)
    if len(own) == 1:
        return own[0]
    if not has_data:
        if taken := next(filter(_take, own), ""):
            return taken
        raise UserError(f"a master already runs on each of {', '.join(own)}")
    if DEFAULT_LISTEN in own:
        return DEFAULT_LISTEN
    raise UserError(
        "several of --peers are on this machine", hint="name the one of this --data with --listen"
    )


def http_port_of(address: str, *, peers: Sequence[str]) -> int:
    """Return a founder's default HTTP port, which differs from those of the others on its machine."""
    used = {split_address(one)[1] for one in peers}
    free = (port for port in count(HTTP_PORT) if port not in used)
    return next(islice(free, len(_on_this_machine(peers[: peers.index(address)])), None))


def _once_resolved(peers: Sequence[str], *, say: Callable[[str], None]) -> list[str]:
    """Return the peers on this machine. A name that does not resolve yet may become one."""
    for tries in count():
        found = {one: _own_ips(split_address(one)[0]) for one in peers}
        if own := [one for one, ips in found.items() if ips]:
            break
        problem, hint = (
            "none of --peers is an address of this machine",
            "name this one with --listen, or join as a further machine with `titan worker`",
        )
        if not (unknown := [one for one, ips in found.items() if ips is None]):
            raise UserError(problem, hint=hint)
        if not tries:
            say(f"waiting: {problem}, and {as_typed(unknown)} cannot be resolved\nhint: {hint}")
        time.sleep(_RESOLVE_S)
    return own


def _on_this_machine(peers: Sequence[str]) -> list[str]:
    return [one for one in peers if _own_ips(split_address(one)[0])]


def _own_ips(host: str) -> list[str] | None:
    """Return the IP addresses of the host that this machine can listen on, or None if it has no address."""
    try:
        candidates = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):  # Another machine's name may not exist yet.
        return None
    found = []
    for family, kind, _, _, address in candidates:
        try:
            with socket.socket(family, kind) as probe:
                probe.bind(address)
        except OSError:
            continue
        found.append(str(address[0]))
    return found


def check_reachable(address: str) -> None:
    """Raise `UserError` for a name that is loopback here, as with Debian's /etc/hosts."""
    host = split_address(address)[0]
    if not is_loopback(host) and (ips := _own_ips(host)) and all(map(is_loopback, ips)):
        raise UserError(
            f"{host} is {ips[0]} on this machine, where the other masters cannot connect",
            hint="add --bind 0.0.0.0, or list IP addresses in --peers",
        )


def _take(address: str) -> bool:
    """Lock the address for the life of this process, because masters may start at the same moment."""
    folder = data_of(address)
    folder.parent.mkdir(parents=True, exist_ok=True)
    lock = os.open(folder.with_name(f"{folder.name}.lock"), os.O_CREAT | os.O_RDWR, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(lock)
        return False
    return True
