"""A local cluster that lasts as long as this process, for a program that has no other."""

from __future__ import annotations

import atexit
import contextlib
import os
import socket
import subprocess
import sys
from typing import Final

from titan.config import split_address
from titan.errors import AccessDenied, Unavailable
from titan.files.lasting_folders import is_temporary, started_clusters
from titan.sdk.runtime import default_client
from titan.sdk.transport.discovery import chosen_masters, first_masters
from titan.sdk.transport.retry import credentials_for
from titan.wire.cluster_owners import OWNER_VARIABLE, check_owner

_CONNECT_S: Final = 2.0
_STOP_S: Final = 20.0


def require_lasting(*, is_connected: bool) -> None:
    """Raise `Unavailable` if there is no cluster, or only one that ends with this process."""
    if is_temporary() or not (is_connected or _has_cluster()):
        raise Unavailable(
            "a detached call needs a cluster that outlives this process, and there is none",
            hint="start one with `titan up`, or set TITAN_MASTERS",
        )


def start_if_needed() -> None:
    """Start one unless a cluster is configured or runs at the default address. Raises `Unavailable`.

    `TITAN_MASTERS` is set, so that clients and child processes use it too.
    """
    if _has_cluster():
        return
    # It stops when its standard input closes, so also if this process is killed.
    process = subprocess.Popen(
        [sys.executable, "-P", "-m", "titan.cli.submit.embedded"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        cwd="/",  # a file of the user could replace a standard module in its processes
        start_new_session=True,
    )
    atexit.register(_stop, process, os.getpid())
    assert process.stdout is not None
    with process.stdout:
        masters = process.stdout.readline().strip()
    if not masters:
        raise Unavailable(
            "no cluster is reachable, and a temporary one did not start",
            hint="start one with `titan up`, or set TITAN_MASTERS",
        )
    os.environ["TITAN_MASTERS"] = masters
    started_clusters.append(masters)
    default_client.cache_clear()
    sys.stderr.write(
        f"titan: no cluster is reachable, so a temporary one runs at {masters} until this process "
        "ends. It keeps no history or cached results. Start a lasting one with `titan up`\n"
    )


def _has_cluster() -> bool:
    return bool(chosen_masters()) or _is_default_up()


def _is_default_up() -> bool:
    address = first_masters(None)[0]
    try:
        socket.create_connection(split_address(address), _CONNECT_S).close()
    except OSError:
        return False
    return not is_another_users(address)


def is_another_users(address: str) -> bool:
    """Return whether another Unix user's cluster is there, without a login for it. If so, say it."""
    try:
        with socket.create_connection(split_address(address), _CONNECT_S) as link:
            check_owner(address, link=link)
    except AccessDenied as error:
        if credentials_for((address,)) is None:
            sys.stderr.write(f"titan: {error}; {OWNER_VARIABLE} or `titan login` would choose it\n")
            return True
    except OSError:
        pass
    return False


def _stop(process: subprocess.Popen[str], owner: int) -> None:
    if os.getpid() == owner and process.poll() is None:
        with contextlib.suppress(subprocess.TimeoutExpired, OSError, ValueError):
            assert process.stdin is not None
            process.stdin.write("\n")  # a forked child may hold the pipe open
            process.stdin.close()
            process.wait(_STOP_S)
