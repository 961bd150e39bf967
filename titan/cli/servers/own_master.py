"""What the programs beside a node's master get from it: a token for its worker, and its starter's login.

Whoever can read a master's data may act as that master, so neither needs a token of its own.

    python -m titan.cli.servers.own_master DATA PEERS
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import os
import pwd
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from titan.cli import ask, output
from titan.config import split_address, split_addresses
from titan.errors import TitanError, Unavailable, UnknownOutcome
from titan.files.data_folders import CREDENTIALS
from titan.master.peers.identity import IDENTITY_FILE, Identity
from titan.sdk.transport.discovery import select
from titan.security import certificates, login
from titan.security.credentials import Credentials
from titan.security.enrolling import enroll

if TYPE_CHECKING:
    from titan.sdk.async_client import AsyncClient

T = TypeVar("T")

_LOOK_S: Final = 0.2
_TOKEN_S: Final = 600
_PATIENCE_S: Final = 24 * 3600  # as long as the token of the other peers lasts


def identity_in(data: Path) -> Identity | None:
    """Return the identity of the master with this data directory, if it has begun."""
    try:
        return msgspec.json.decode((data / IDENTITY_FILE).read_bytes(), type=Identity)
    except FileNotFoundError:
        return None


def ask_as_master(
    data: Path, work: Callable[[AsyncClient], Awaitable[T]], *, peers: Sequence[str]
) -> T:
    """Do `work` with the master's certificate, once it has joined and its cluster serves."""
    _wait_until_joined(data)
    os.environ[login.VARIABLE] = str(data / CREDENTIALS)
    try:
        while True:
            with contextlib.suppress(Unavailable, UnknownOutcome):
                return ask.run(work, masters=tuple(peers))
            time.sleep(_LOOK_S)
    finally:
        del os.environ[login.VARIABLE]


def worker_token(data: Path, *, worker_data: Path, peers: Sequence[str]) -> str:
    """Return a join token for the node's worker, or "" if it has a valid certificate."""
    _wait_until_joined(data)
    if _is_valid(Credentials(worker_data / CREDENTIALS), data=data):
        return ""
    return ask_as_master(
        data, lambda client: client.tokens.create("worker", ttl=_TOKEN_S), peers=peers
    )


def select_for_starter(peers: Sequence[str]) -> None:
    """Make a new node's cluster that of its starter, so that no work goes elsewhere while it forms."""
    for uid in _starters():
        with contextlib.suppress(OSError), _as_user(uid) as environment:  # It may have no home.
            select(peers, environment=environment)


def login_command(data: Path, *, peers: Sequence[str]) -> list[str]:
    """Return the command line of `log_in`."""
    return [sys.executable, "-P", "-m", __spec__.name, str(data), ",".join(peers)]


def log_in(data: Path, *, peers: Sequence[str]) -> None:
    """Give the starter an admin's login, which ends with the node's removal. This changes the user."""
    identity = _wait_until_joined(data)
    host, node = split_address(identity.address)[0], identity.member_id
    authority = certificates.digests_of(Credentials(data / CREDENTIALS).roots)[0]
    for uid in _starters():
        with _as_user(uid) as environment:
            credentials = Credentials(login.folder_for(authority, environment=environment))
            if _is_valid(credentials) and certificates.holder_in(credentials.certificate).node in (
                "",
                node,
            ):
                continue
            credentials.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        name = f"{_entry(uid).pw_name}@{host}"
        token = ask_as_master(
            data,
            lambda client, name=name: client.users._invite(
                name, valid_s=_TOKEN_S, is_recovery=True
            ),  # type: ignore[misc]
            peers=peers,
        )
        with _as_user(uid):
            asyncio.run(
                enroll(
                    credentials, token, role="admin", masters=peers, name="", hosts=(), node=node
                )
            )
            login.note_masters(credentials.folder, peers)
        output.say(f"{name} is logged in as an admin; try `titan status`")


def _wait_until_joined(data: Path) -> Identity:
    deadline_s = time.monotonic() + _PATIENCE_S
    while (identity := identity_in(data)) is None or identity.join or not identity.cluster_id:
        if time.monotonic() > deadline_s:
            raise Unavailable(f"the master in {data} has not joined a cluster")
        time.sleep(_LOOK_S)
    return identity


def _is_valid(credentials: Credentials, *, data: Path | None = None) -> bool:
    if not credentials.exist or credentials.has_ended(now=datetime.datetime.now(datetime.UTC)):
        return False
    return data is None or certificates.is_of(
        credentials.certificate, Credentials(data / CREDENTIALS).roots
    )


def _starters() -> list[int]:
    """This process's user, and whoever has become root through sudo."""
    person = os.environ.get("SUDO_UID", "0") if os.geteuid() == 0 else "0"
    return [int(person), 0] if person != "0" else [os.geteuid()]


def _entry(uid: int) -> pwd.struct_passwd:
    try:
        return pwd.getpwuid(uid)
    except KeyError:  # as in a container
        return pwd.struct_passwd((f"uid-{uid}", "", uid, uid, "", "/nonexistent", ""))


@contextlib.contextmanager
def _as_user(uid: int) -> Iterator[dict[str, str]]:
    """Yield the user's environment. Under sudo, only the user's own rights write to their home."""
    if len(_starters()) == 1:
        yield dict(os.environ)
        return
    user, group = _entry(uid), os.getegid()
    os.setegid(user.pw_gid)
    os.seteuid(uid)
    try:
        yield {"HOME": user.pw_dir}
    finally:
        os.seteuid(0)
        os.setegid(group)


if __name__ == "__main__":
    try:
        log_in(Path(sys.argv[1]), peers=split_addresses(sys.argv[2]))
    except (TitanError, OSError) as error:
        sys.exit(f"cannot log in on this machine: {error}\nhint: see `titan users recover`")
