"""What follows the installation of a master: its starter's login, and the lines for other machines."""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from titan.cli import ask, output
from titan.cli.servers.node import node
from titan.cli.servers.systemd_control import Place, last_words
from titan.common.polling import Poll
from titan.config import DEFAULT_LISTEN, HTTP_PORT, split_addresses, with_port
from titan.errors import TitanError
from titan.files.data_folders import CREDENTIALS
from titan.security.install_line import FOR_PEERS, first_lines, node_lines

if TYPE_CHECKING:
    from titan.master.process.config import MasterConfig
    from titan.sdk.async_client import AsyncClient


def finish(
    config: MasterConfig, *, place: Place, name: str, is_new: bool, is_started: bool
) -> None:
    """Log in whoever installs a node. On a terminal, say how others join a cluster that it has created."""
    from titan.cli.servers import own_master

    data, peers = config.data_dir, config.peers
    # The output of a script may be kept where others read it.
    shows_lines = is_new and is_started and not config.token and sys.stderr.isatty()

    async def lines(client: AsyncClient) -> tuple[str, ...]:
        program = "titan install --user" if place.is_own else "sudo titan install"
        return node_lines(peers, **await _first_tokens(client, about=FOR_PEERS), program=program)

    if not config.is_node:
        if shows_lines:
            _show_install_lines(config.listen, credentials=data / CREDENTIALS)
        return
    if is_new:
        own_master.select_for_starter(peers)
    if is_started and _log_in(config, place=place, name=name) and shows_lines:
        output.confirm("\n".join(own_master.ask_as_master(data, lines, peers=peers)))


def _log_in(config: MasterConfig, *, place: Place, name: str) -> bool:
    """Return whether the node has joined. If not, the login outlasts this command and happens later."""
    from titan.cli.servers import own_master

    login = subprocess.Popen(
        own_master.login_command(config.data_dir, peers=config.peers), start_new_session=True,
        cwd="/", stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
    )  # fmt: skip
    with contextlib.suppress(subprocess.TimeoutExpired):
        login.wait(ask.DEADLINE_S if own_master.identity_in(config.data_dir) else 0)
    if login.returncode is None:
        output.say(f"{name} has not joined yet:\n{last_words(place, name)}", err=True)
    elif login.returncode:
        output.say("cannot log in on this machine; see `titan users recover`", err=True)
    else:
        output.say("you are logged in as an admin; try `titan status`")
    return login.returncode is not None


def config_of(words: Sequence[str], *, token: str) -> MasterConfig:
    """Return those settings of a master that decide whom it admits."""
    from titan.master.process.config import MasterConfig
    from titan.security.own_files import given as own_files

    given = node.make_context("master", list(words)).params
    files = own_files(given["tls_cert"], given["tls_key"], given["tls_ca"])
    peers = split_addresses(given["peers"])
    return MasterConfig(
        data_dir=given["data"], listen=with_port(given["listen"] or (*peers, DEFAULT_LISTEN)[0]),
        http=with_port(given["http"], port=HTTP_PORT) if given["http"] else "",
        bind=given["bind"], peers=peers, token=token, tls=given["tls"], own_files=files,
        insecure=given["insecure"], join_secret=given["join_secret"],
    )  # fmt: skip


async def _first_tokens(client: AsyncClient, *, about: str = "") -> dict[str, str]:
    """Return new tokens like those in the log of a new cluster. `about` names the masters' one."""
    return {
        "master": await client.tokens.create("master", uses=0, name=about),
        "worker": await client.tokens.create("worker", uses=0),
        "admin": await client.tokens.create("admin"),
    }


def _show_install_lines(listen: str, *, credentials: Path) -> None:
    """For a secure cluster that was just founded, with new tokens like those in the master's log."""

    async def lines(client: AsyncClient) -> tuple[str, ...]:
        if not (url := await ask.installer_url(client)):
            return ()
        return (
            *first_lines(url, **await _first_tokens(client)),
            "These lines are valid for one day.",
        )

    async def once_founded() -> None:
        poll = Poll(0.5, timeout_s=ask.DEADLINE_S)
        while True:
            try:
                for line in await ask.with_client(lines, masters=(listen,)):
                    output.confirm(line)
                return
            except TitanError as error:
                if not await poll.again():
                    output.confirm(f"the log has the lines that add machines ({error})")
                    return

    if credentials.is_dir():
        os.environ["TITAN_CREDENTIALS"] = str(credentials)
        asyncio.run(once_founded())
