"""The end of an install line, in the environment that it installed: start the service, or log in.

    python -m titan.cli.tools.join MASTER HTTP_PORT [TOKEN [OPTION …]]

It succeeds only when the machine has joined.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import shlex
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from titan import __version__
from titan.cli import ask, output
from titan.cli.main import report, run
from titan.cli.servers import layout
from titan.cli.servers.install import keep_site_variables
from titan.common.atomic_files import replace_file
from titan.common.polling import Poll
from titan.config import join_address, split_address
from titan.errors import TimedOut, TitanError, UserError
from titan.exec.host import site
from titan.files.data_folders import CREDENTIALS
from titan.limits import INSTALL_JOIN_TIMEOUT_S
from titan.security.credentials import Credentials
from titan.security.enrolling import masters_of
from titan.security.install_line import MACHINES
from titan.security.tokens import Token
from titan.wire.messages import ClusterInfo, GetCluster

_ON_PATH: Final = Path("/usr/local/bin/titan")
_RED_HAT: Final = Path("/etc/redhat-release")  # There, sudo does not search /usr/local/bin.
_ON_PATH_OF_SUDO: Final = Path("/usr/bin/titan")
_LOOK_S: Final = 0.5
_LAUNCHER: Final = b"#!/bin/sh\n# Written by Titan's install line.\n"


def join(master: str, http_port: str, token: str = "", *options: str) -> int:
    """The exit code. Without a token, it only makes this Titan the machine's or the user's."""
    if not token:
        program = _for_system() if os.geteuid() == 0 else _for_user()
        output.say(f"{program} is Titan {__version__}; services use it from their next restart")
        return 0
    parsed = Token.parse(token)
    masters = ",".join(asyncio.run(masters_of(master, authority=parsed.authority)))
    if parsed.role not in MACHINES:
        output.say(f"{_for_user()} is Titan {__version__}")
        return run(["login", masters, "--token", token, *options])
    service = "titan-node" if parsed.role == "master" else "titan-worker"
    data = Path(_value(options, "--data") or layout.data_of(service))
    if (data.exists() and any(data.iterdir())) or _is_active(service):
        raise UserError(
            f"this machine has a {parsed.role} already",
            hint=f"change its options with titan install, or stop {service} and empty {data}",
        )
    _for_system()
    words, listen = ["--masters", masters], ""
    if parsed.role == "master":
        listen = _value(options, "--listen") or _own_address(towards=master)
        http = join_address(split_address(listen)[0], int(http_port))
        words = ["--listen", listen, "--http", http, "--join", masters]
    credentials = Credentials(data / CREDENTIALS)
    keep_site_variables(layout.settings_of(service))
    started_s = time.time()
    code = run(["install", parsed.role, *words, "--token", token, *options])
    if code or not asyncio.run(_gets_certificate(credentials, service=service)):
        if data.exists() and not credentials.exist:
            _undo(service, data=data, since_s=started_s)
        raise TitanError(f"this {parsed.role} has not joined")
    if listen:
        os.environ["TITAN_CREDENTIALS"] = str(credentials.folder)
        asyncio.run(_until_it_votes(listen, masters=tuple(masters.split(","))))
    output.say(f"this {parsed.role} has joined the cluster of {masters}")
    return 0


def _for_system() -> Path:
    if layout.program() != [str(layout.PROGRAM)]:
        layout.activate()
        if not os.path.lexists(_ON_PATH) or _is_launcher(_ON_PATH):
            _put_on_path(_ON_PATH, program=layout.PROGRAM)
        if _RED_HAT.exists() and not os.path.lexists(_ON_PATH_OF_SUDO):
            _ON_PATH_OF_SUDO.symlink_to(_ON_PATH)
    return layout.PROGRAM


def _for_user() -> Path:
    """Links the command into ~/.local/bin, unless another tool has put one there."""
    program, link = Path(sys.prefix, "bin/titan"), Path.home() / ".local/bin/titan"
    is_ours = link.resolve().is_relative_to(program.resolve().parents[3]) or _is_launcher(link)
    if os.path.lexists(link) and not is_ours:
        return program
    _put_on_path(link, program=program)
    return link


def _is_launcher(path: Path) -> bool:
    with contextlib.suppress(OSError), path.open("rb") as file:
        return file.read(len(_LAUNCHER)) == _LAUNCHER
    return False


def _put_on_path(path: Path, *, program: Path) -> None:
    """A link, or a script if this Python does not start without the loader's path."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    name = site.LIBRARY_PATH
    if libraries := site.needed_by(sys.executable).get(name):
        lines = (
            f'export {name}="${{{name}:+${name}:}}"{shlex.quote(libraries)}\n'
            f'exec {shlex.quote(str(program))} "$@"\n'
        )
        replace_file(path, _LAUNCHER + os.fsencode(lines), durable=False, mode=0o755)
    else:
        path.symlink_to(program)


def _value(options: Sequence[str], name: str) -> str:
    words = [part for word in options for part in word.split("=", 1)]
    return next((value for key, value in itertools.pairwise(words) if key == name), "")


def _own_address(*, towards: str) -> str:
    """This machine's address on the way to a master, with that master's port."""
    host, port = split_address(towards)
    family, kind, _, _, target = socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM)[0]
    with socket.socket(family, kind) as probe:
        probe.connect(target)  # sends nothing
        return join_address(probe.getsockname()[0], port)


def _is_active(service: str) -> bool:
    return not subprocess.run(
        ["systemctl", "is-active", "--quiet", service], check=False
    ).returncode


async def _gets_certificate(credentials: Credentials, *, service: str) -> bool:
    """A worker reports that it is ready before it has shown its token."""
    poll = Poll(_LOOK_S, timeout_s=INSTALL_JOIN_TIMEOUT_S)
    await poll.until(lambda: credentials.exist or not _is_active(service))
    return credentials.exist


def _undo(service: str, *, data: Path, since_s: float) -> None:
    """Shows why the service failed, and leaves the machine ready for another line."""
    subprocess.run(["systemctl", "disable", "--now", "--quiet", service], check=False)
    log = ["journalctl", "--no-pager", "--output=cat", "--lines=10", "-u", service]
    log += ["--quiet", f"--since=@{since_s:.6f}"]
    subprocess.run(log, stdout=sys.stderr, check=False)
    if not Credentials(data / CREDENTIALS).exist:  # a master that got one may be a member
        for entry in data.iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()


async def _until_it_votes(listen: str, *, masters: tuple[str, ...]) -> None:
    poll = Poll(_LOOK_S, timeout_s=INSTALL_JOIN_TIMEOUT_S)
    while True:
        with contextlib.suppress(TitanError):
            cluster = await ask.with_client(
                lambda client: client._session.ask(GetCluster(), ClusterInfo), masters=masters
            )
            if any(
                one.address == listen and one.role != "down" and not one.is_learner
                for one in cluster.masters
            ):
                return
        if not await poll.again():
            raise TimedOut(
                "this master runs, but does not vote yet",
                hint=f"check that the others can reach {listen}; see titan cluster status",
            )


if __name__ == "__main__":
    try:
        sys.exit(join(*sys.argv[1:]))
    except (TitanError, OSError, KeyboardInterrupt) as error:
        sys.exit(report(error))
