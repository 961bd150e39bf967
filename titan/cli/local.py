"""A whole cluster on this machine, as separate processes: `titan up`, `titan run` and the demo use it.

It draws ports, starts members, notices when one dies, and leaves nothing running. It knows the members
only by their command lines, addresses and IDs.
"""

from __future__ import annotations

import contextlib
import copy
import json
import os
import random
import signal
import socket
import subprocess
import sys
import time
from collections import deque
from collections.abc import Iterable, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Final

import titan
from titan.cli.forked import Fork
from titan.config import HTTP_PORT, MASTER_PORT, PORT_MAX
from titan.errors import UserError

PORTS_TRIED_MAX: Final = 1000
QUIET_PORTS: Final = (20_000, 30_000)
CLAIMS_MAX: Final = 64
STOP_GRACE_S: Final = 10.0  # a worker kills its jobs' process groups in this time


def module_command(module: str) -> list[str]:
    """Return the command that runs a module.

    A file in the current folder must not stand in for a library of its name. So that folder is searched
    only for other modules than Titan's, or if Titan itself lies there.
    """
    is_isolated = module.startswith("titan.")
    with contextlib.suppress(OSError):
        is_isolated &= not Path(titan.__file__).parents[1].samefile(os.curdir)
    return [sys.executable, *["-P"] * is_isolated, "-m", module]


class Member:
    """One process of the cluster: how it is started, where it writes."""

    def __init__(
        self,
        name: str,
        arguments: list[str],
        *,
        log: Path,
        address: str = "",
        env: Mapping[str, str] = MappingProxyType({}),
    ) -> None:
        self.name = name
        self._env = env  # beside what is around
        self.address = address  # of a master
        self.http = ""
        self.module = "titan.cli.main"
        self.is_forked = False  # from this process: see `Fork`
        self.log = log
        self._arguments = arguments
        self._process: subprocess.Popen[bytes] | Fork | None = None

    def start(self) -> None:
        """Start the process, in a session of its own: Ctrl-C reaches the supervisor alone."""
        arguments = [*self._arguments, "--die-with-parent", str(os.getpid())]
        with self.log.open("ab") as log:
            if self.is_forked:
                self._process = Fork(self.module, arguments, log_fd=log.fileno(), env=self._env)
                return
            self._process = subprocess.Popen(
                [*module_command(self.module), *arguments],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                env={**os.environ, **self._env},
            )

    def with_options(self, *options: str, env: Mapping[str, str] = MappingProxyType({})) -> Member:
        """The same, with more options and variables; before it is started."""
        made = copy.copy(self)
        made._env = {**self._env, **env}
        made._arguments = [*self._arguments, *options]
        return made

    @property
    def pid(self) -> int:
        """Of the process that was started last."""
        return self._process.pid if self._process is not None else 0

    @property
    def exit_code(self) -> int | None:
        """None while it runs or before it was started; minus the number of a signal that killed it."""
        return self._process.poll() if self._process is not None else None

    @property
    def is_alive(self) -> bool:
        """Whether the process runs."""
        return self._process is not None and self._process.poll() is None

    def send(self, number: signal.Signals) -> None:
        """Signal the process, if it is alive."""
        if self._process is not None:
            self._process.send_signal(number)

    def kill(self) -> None:
        """SIGKILL, and wait until it is gone."""
        self.send(signal.SIGKILL)
        if self._process is not None:
            self._process.wait()

    def wait(self, deadline: float) -> bool:
        """Whether it has ended by `deadline`, a time of `time.monotonic`."""
        if self._process is None:
            return True
        try:
            self._process.wait(max(0.0, deadline - time.monotonic()))
        except subprocess.TimeoutExpired:
            return False
        return True

    def last_words(self, *, lines: int = 20) -> str:
        """The end of its log."""
        if not self.log.exists():
            return ""
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-lines:])


class LocalCluster:
    """Masters and workers on loopback, with their data under one folder."""

    def __init__(
        self,
        data: Path,
        *,
        masters: int,
        workers: int,
        slots: int,
        ports: Iterable[tuple[int, int]] | None = None,
        log_level: str = "info",
        log_format: str = "",
        env: Mapping[str, str] = MappingProxyType({}),
    ) -> None:
        self.data = data
        self._env = env  # that jobs get
        self._log_level = log_level
        self._log_format = (
            log_format  # "": everything that they say goes to one file without an end
        )
        chosen = list(ports) if ports is not None else free_ports(masters)
        self.addresses = tuple(f"127.0.0.1:{port}" for port, _ in chosen)
        self.masters = [self._master(i, *pair) for i, pair in enumerate(chosen, start=1)]
        self.workers = [self._worker(i, slots) for i in range(1, workers + 1)]

    @property
    def members(self) -> list[Member]:
        """Everyone, masters first."""
        return [*self.masters, *self.workers]

    def start(self) -> None:
        """Start every process; returns at once. Raises `UserError` when the data cannot be written."""
        for member in self.members:
            try:
                member.log.parent.mkdir(parents=True, exist_ok=True)
            except OSError as error:
                raise UserError(f"cannot write to {self.data}: {error.strerror}") from None
            member.start()

    def stop(self) -> None:
        """End every process: workers first, so that their jobs' ends reach the masters."""
        from titan.exec.datadir import WARDENS
        from titan.exec.handover.inheritance import dismiss
        from titan.master.providers.local import end_launched

        _stop_all(self.workers, by=signal.SIGINT)  # at once: TERM would let their jobs end
        for member in self.workers:
            dismiss(self.data / member.name / WARDENS)
        _stop_all(self.masters, by=signal.SIGTERM)
        for member in self.masters:
            end_launched(self.data / member.name)  # what a master that was killed could not end

    def member_id(self, address: str) -> str:
        """The ID of its master at this address, or "" until that has listened for the first time."""
        home = self.data / f"master-{self.addresses.index(address) + 1}"
        with contextlib.suppress(OSError, ValueError, KeyError):
            return str(json.loads((home / "identity.json").read_text())["member_id"])
        return ""

    def dead(self) -> list[Member]:
        """Members that ended by themselves."""
        return [member for member in self.members if member.exit_code is not None]

    def _master(self, number: int, port: int, http_port: int) -> Member:
        name = f"master-{number}"
        home = self.data / name
        address, http = f"127.0.0.1:{port}", f"127.0.0.1:{http_port}"
        arguments = ["node", "--listen", address, "--http", http, "--data", str(home)]
        if len(self.addresses) > 1:
            arguments += ["--peers", ",".join(self.addresses)]
        arguments += self._log_options(name)
        member = Member(name, arguments, log=self._log(name), address=address)
        member.http = http
        return member

    def _worker(self, number: int, slots: int) -> Member:
        name = f"worker-{number}"
        arguments = ["worker", "--masters", ",".join(self.addresses), "--slots", str(slots)]
        arguments += ["--data", str(self.data / name), "--name", name]
        arguments += self._log_options(name)
        for variable in self._env:
            arguments += ["--env", variable]
        return Member(name, arguments, log=self._log(name), env=self._env)

    def _log(self, name: str) -> Path:
        return self.data / f"{name}.log"

    def _log_options(self, name: str) -> list[str]:
        options = ["--log-level", self._log_level]
        if self._log_format:
            options += ["--log-format", self._log_format, "--log-file", str(self._log(name))]
        return options


def _stop_all(members: list[Member], *, by: signal.Signals) -> None:
    for member in members:
        member.send(by)
    deadline = time.monotonic() + STOP_GRACE_S
    for member in members:
        if not member.wait(deadline):
            member.kill()


def free_ports(count: int) -> list[tuple[int, int]]:
    """`count` pairs of (master, HTTP) ports: 9090 and 9080, 9092 and 9082, …, without the taken ones.

    Clusters that start at the same time get different ports.
    """
    found: list[tuple[int, int]] = []
    for offset in range(0, 2 * PORTS_TRIED_MAX, 2):
        pair = (MASTER_PORT + offset, HTTP_PORT + offset)
        # The lower port first: a claim that is left over must not block a later pair.
        if all(map(is_free, pair)) and all(map(_claim, sorted(pair))):
            found.append(pair)
        if len(found) == count:
            return found
    raise UserError(f"cannot find {count} free ports starting at {MASTER_PORT}")


def chosen_ports(count: int, *, port: int, http_port: int) -> list[tuple[int, int]]:
    """`count` pairs from these two on, in steps of two. Raises `UserError` for one that is taken."""
    found: list[tuple[int, int]] = []
    for offset in range(0, 2 * PORTS_TRIED_MAX, 2):
        pair = (port + offset, http_port + offset)
        if pair[0] == pair[1] or {one for other in found for one in other}.intersection(pair):
            continue
        for one in pair:
            if one > PORT_MAX or not is_free(one):
                raise UserError(
                    f"port {one} is in use or invalid", hint="choose --port and --http-port"
                )
        found.append(pair)
        if len(found) == count:
            break
    return found


def quiet_ports(count: int) -> list[tuple[int, int]]:
    """`count` pairs of free ports below the range that the system gives to outgoing connections.

    A member that was killed finds its port free again, whatever else dialled meanwhile. Clusters that
    start at the same time, from any process, get different ports.
    """
    found: list[int] = []
    for _ in range(PORTS_TRIED_MAX):
        port = random.randrange(*QUIET_PORTS)
        if is_free(port) and _claim(port):
            found.append(port)
        if len(found) == 2 * count:
            return list(zip(found[:count], found[count:], strict=True))
    raise UserError(
        f"cannot find {2 * count} free ports between {QUIET_PORTS[0]} and {QUIET_PORTS[1]}"
    )


_claims: deque[int] = deque()  # file descriptors, the oldest first


def _claim(port: int) -> bool:
    """Bind the UDP port of this number, unless it has been chosen before on this machine.

    The TCP port is free until a member has started, and again while it restarts.
    """
    with socket.socket(type=socket.SOCK_DGRAM) as claim:
        try:
            claim.bind(("127.0.0.1", port))
        except OSError:
            return False
        _claims.append(claim.detach())
    if len(_claims) > CLAIMS_MAX:
        os.close(_claims.popleft())
    return True


def is_free(port: int) -> bool:
    """Whether a process could listen on this port of the loopback now."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
