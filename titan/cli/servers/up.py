"""`titan up`: a whole cluster on this machine, watched until it is told to stop."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import itertools
import json
import os
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Protocol

import click

from titan.cli import ask, output
from titan.cli.local import LocalCluster, Member, chosen_ports, free_ports, is_free
from titan.cli.options import json_option, log_format_option
from titan.cli.paths import EXISTING_FILE
from titan.cli.servers import background, process
from titan.cli.units import Duration
from titan.common.backoff import Backoff
from titan.common.polling import Poll
from titan.config import HTTP_PORT, MASTER_PORT, PORT_MAX, as_typed, split_address
from titan.errors import Fatal, Unavailable, UserError
from titan.files import data_folders
from titan.pipeline_file.env_files import read_env_file
from titan.sdk.transport.discovery import selected_masters

READY_TIMEOUT_S: Final = 120.0  # for a busy machine; a member that dies ends the wait at once
LOADED_BYTES_PER_S_MIN: Final = 500_000  # of logs and snapshots, on a busy machine
WATCH_EVERY_S: Final = 0.2
_MASTERS: Final = 3
_PORTS: Final = "ports.json"
_PORT: Final = click.IntRange(1, PORT_MAX)


@click.command()
@click.option("-d", "--detach", is_flag=True,
              help="Run in the background, and exit once the cluster is ready.")  # fmt: skip
@click.option("--num-masters", "masters", type=click.IntRange(1, 9), default=None,
              help="Number of masters; must be odd.  [default: as in --data, or 3]")  # fmt: skip
@click.option("--num-workers", "workers", type=click.IntRange(0, 64), default=2, show_default=True,
              help="Number of workers.")  # fmt: skip
@click.option("--slots", type=click.IntRange(1, 4096), default=max(2, (os.cpu_count() or 2) // 2),
              show_default=True, help="Number of concurrent jobs per worker.")  # fmt: skip
@click.option("--data", default=background.DEFAULT_DATA, show_default=True, metavar="DIR",
              help="Data directory. Reuse it to restart the same cluster.",
              type=click.Path(file_okay=False, path_type=Path))  # fmt: skip
@click.option("--port", type=_PORT, default=None, metavar="N",
              help="Port of the first master; the others use N+2, N+4, …  [default: 9090 or a "
              "free port]")  # fmt: skip
@click.option("--http-port", type=_PORT, default=None, metavar="N",
              help="HTTP and dashboard port of the first master; the others use N+2, N+4, …  "
              "[default: --port minus 10]")  # fmt: skip
@click.option("--env-file", "env_file", metavar="FILE",
              help="File of environment variables for all jobs, one NAME=value per line.",
              type=EXISTING_FILE)  # fmt: skip
@click.option("--shared", metavar="DIR", type=click.Path(file_okay=False, path_type=Path),
              help="A folder shared by all jobs as $TITAN_SHARED; Titan v1 scripts run in it.")  # fmt: skip
@click.option("--build-timeout", "build_timeout_s", metavar="DURATION", type=Duration(min_s=0.1),
              help="Timeout for building a virtual environment.  [default: 15m]")  # fmt: skip
@click.option("--ready-fd", type=int, hidden=True)  # from `background.detach`
@log_format_option()
@json_option()
def up(
    *, masters: int | None, workers: int, slots: int, data: Path, port: int | None,
    http_port: int | None, env_file: Path | None, shared: Path | None, log_format: str,
    build_timeout_s: float | None, detach: bool, ready_fd: int | None,
) -> int:  # fmt: skip
    """Start a local cluster.

    Runs masters and workers as separate processes and restarts any that crash. Ctrl-C, SIGTERM or
    `titan down` stops them all.

    Masters use ports 9090, 9092 and 9094 (HTTP: 9080, 9082 and 9084), or the next free ports. An
    existing cluster keeps its ports.

    \b
    Examples:
      titan up
      titan up -d
      titan up --num-masters 1 --num-workers 4 --data ./cluster
    """
    if detach and ready_fd is None:
        return background.detach()
    if masters and masters % 2 == 0:
        raise UserError(
            f"{masters} masters tolerate no more failures than {masters - 1}",
            hint=f"use --num-masters {masters - 1} or --num-masters {masters + 1}",
        )
    env = {} if env_file is None else read_env_file(env_file, around=os.environ, warn=_warn)
    home = data.resolve()
    is_running = os.access(home, os.R_OK) and background.is_running(home)
    # Only the holder of the data directory may choose its ports.
    supervisor = None if is_running else background.Supervisor(home, to_starter=ready_fd)
    ports = remembered_ports(home, masters, port=port, http_port=http_port, is_running=is_running)
    masters = len(ports)
    cluster = LocalCluster(
        home,
        masters=masters,
        workers=workers,
        slots=slots,
        ports=ports,
        env=env,
        log_format=log_format,
    )
    if shared is not None:
        cluster.workers = [one.with_options("--shared", str(shared)) for one in cluster.workers]
    if build_timeout_s is not None:
        option = ("--build-timeout", f"{build_timeout_s:f}")
        cluster.workers = [one.with_options(*option) for one in cluster.workers]
    settings = (workers, slots, env, shared, log_format, build_timeout_s)
    options = hashlib.sha256(repr(settings).encode()).hexdigest()
    if supervisor is None:
        if ready_fd is None or not background.is_ready_with(home, options):
            raise background.already_running(home)
        output.say("the cluster is already running", err=True)
        announce(cluster, as_json=output.wants_json())
        background.release(ready_fd)
        return 0

    async def service(stop: asyncio.Event) -> None:
        request = asyncio.create_task(supervisor.await_request(stop.set), name="titan down")
        try:
            members = (output.counted(masters, "master"), output.counted(workers, "worker"))
            output.say(f"starting {' and '.join(members)} …", err=True)
            cluster.start()
            await wait_ready(cluster, stop=stop)
            if not stop.is_set():
                announce(cluster, as_json=output.wants_json())
                supervisor.note_ready(options)
            await watch(cluster, stop=stop)
        finally:
            request.cancel()
            output.say("stopping …", err=True)
            cluster.stop()
            await asyncio.wait([request])

    process.serve(service, use_uvloop=False)
    return 0


def remembered_ports(
    home: Path,
    masters: int | None = None,
    *,
    port: int | None = None,
    http_port: int | None = None,
    is_running: bool = False,
) -> list[tuple[int, int]]:
    """The ports this data was made with, since they are the masters' names; else those that are asked
    for, or free ones, noted down."""
    if known := _known_ports(home):
        if masters and len(known) != masters:
            raise UserError(
                f"{home} holds a cluster of {output.counted(len(known), 'master')}, not {masters}",
                hint=f"use --num-masters {len(known)}, or another --data",
            )
        if (port or known[0][0], http_port or known[0][1]) != known[0]:
            raise UserError(
                f"the cluster in {home} was created with port {known[0][0]} and HTTP port "
                f"{known[0][1]}",
                hint="omit these options, or use another --data",
            )
        taken = [one for pair in known for one in pair if not is_free(one)]
        if taken and not is_running:
            raise UserError(
                f"port {taken[0]}, which the cluster in {home} needs, is in use",
                hint="stop the process that uses it (another titan up?), or use another --data",
            )
        return known
    if is_running:
        raise background.already_running(home)
    if port or http_port:
        first = port or MASTER_PORT
        http_first = http_port or first + HTTP_PORT - MASTER_PORT
        chosen = chosen_ports(masters or _MASTERS, port=first, http_port=http_first)
    else:
        chosen = free_ports(masters or _MASTERS)
    try:
        home.mkdir(parents=True, exist_ok=True)
        data_folders.mark(home)
        (home / _PORTS).write_text(json.dumps(chosen))
    except OSError as error:
        raise UserError(f"cannot write to {home}: {error.strerror}") from None
    return chosen


def _known_ports(home: Path) -> list[tuple[int, int]]:
    """What was noted down; where a power cut has emptied the note, what the masters call themselves."""
    with contextlib.suppress(OSError, ValueError, TypeError):
        return [(int(one), int(two)) for one, two in json.loads((home / _PORTS).read_text())]
    found: list[tuple[int, int]] = []
    with contextlib.suppress(OSError, ValueError, KeyError, UserError):  # there is no further one
        for number in itertools.count(1):
            identity = json.loads((home / f"master-{number}" / "identity.json").read_text())
            port = split_address(identity["address"])[1]
            found.append((port, port + HTTP_PORT - MASTER_PORT))
    return found


async def wait_ready(cluster: LocalCluster, *, stop: asyncio.Event) -> None:
    """Until its leader serves and every worker has joined, or `stop`. Raises `Fatal` if a member dies."""
    timeout_s = patience_s(cluster.data)
    poll = Poll(0.02, timeout_s=timeout_s)
    while not stop.is_set():
        refuse_dead(cluster)
        is_up = await ask.anyone_listens(cluster.addresses)  # a client would back off
        is_up = is_up and await ask.is_ready(cluster.addresses, workers=len(cluster.workers))
        if is_up and await _answers_itself(cluster):
            return
        if not await poll.again():
            raise Fatal(
                f"the cluster was not ready after {timeout_s:.0f} s",
                hint=f"see the logs in {cluster.data}",
            )


async def _answers_itself(cluster: LocalCluster) -> bool:
    """Another cluster may have taken a port, and answer before the master that wanted it has failed."""
    from titan.sdk import AsyncClient
    from titan.wire.messages import ClusterInfo, GetCluster

    client = AsyncClient(cluster.addresses, deadline=ask.KNOCK_TIMEOUT_S)
    try:
        info = await client._session.ask(GetCluster(), ClusterInfo)
    except Unavailable:
        return False
    finally:
        await client.close()
    up = [one for one in info.masters if one.role != "down" and one.address in cluster.addresses]
    return bool(up) and all(one.id == cluster.member_id(one.address) for one in up)


def patience_s(data: Path) -> float:
    """How long a start may take: the masters first load what they had."""
    size = 0
    for file in data.glob("master-*/raft/*.titan"):
        with contextlib.suppress(OSError):  # its master has just trimmed the log
            size += file.stat().st_size
    return READY_TIMEOUT_S + size / LOADED_BYTES_PER_S_MIN


def refuse_dead(cluster: LocalCluster, *, keeps_logs: bool = True) -> None:
    """Raise `Fatal` if a member has ended, with the end of its log."""
    for member in cluster.dead():
        raise Fatal(
            f"{member.name} ended with {ending(member)}:\n{member.last_words(lines=8)}",
            hint=f"its log is {member.log}" if keeps_logs else "",
        )


async def watch(cluster: LocalCluster, *, stop: asyncio.Event) -> None:
    """Until `stop`: start again what died, and say so. The rest goes on meanwhile."""
    restarts = Restarts(now_s=time.monotonic())
    while not stop.is_set():
        for member in cluster.dead():
            if told := restarts.look(member, now_s=time.monotonic()):
                output.say(f"{member.name} {told}; log: {member.log}", err=True)
        if all(restarts.has_left(member) for member in cluster.members):
            raise Fatal("all cluster processes have exited", hint=f"logs: {cluster.data}")
        await pause(stop, timeout_s=WATCH_EVERY_S)


def announce(cluster: LocalCluster, *, as_json: bool) -> None:
    """Say where everything is."""
    if as_json:
        output.print_json(
            {
                "masters": [{"address": m.address, "http": m.http} for m in cluster.masters],
                "workers": [m.name for m in cluster.workers],
                "data": str(cluster.data),
            }
        )
        return
    for member in cluster.members:
        places = (member.address, f"http://{member.http}") if member.address else ()
        pid = (f"pid {member.pid}",) if member.pid else ()  # unknown if another process started it
        output.say("  ".join((member.name, *places, *pid)))
    output.say(f"data and logs: {cluster.data}")
    output.say(f"ready: export TITAN_MASTERS={','.join(cluster.addresses)}")
    if selected := selected_masters():
        _warn(f"without that variable, your work goes to {as_typed(selected)}: see `titan logout`")


def ending(member: Member) -> str:
    """How a member ended, in words."""
    code = member.exit_code or 0
    return f"signal {-code}" if code < 0 else f"exit code {code}"


async def pause(stop: asyncio.Event, *, timeout_s: float) -> None:
    """Wait for `stop`, but not longer than that."""
    try:
        async with asyncio.timeout(timeout_s):
            await stop.wait()
    except TimeoutError:
        return


def _warn(text: str) -> None:
    output.say(f"warning: {text}", err=True)


# Which members of a local cluster are started again, and when: those that ended by a fault.
#
# Pure but for the members themselves: time is an argument. One that ends again and again waits longer.


_BACKOFF_S: Final = Backoff(1.0, cap=30.0)
_STEADY_S: Final = 60.0  # who lived so long begins with the shortest wait again


class Process(Protocol):
    """A member, as far as it is needed here."""

    name: str

    @property
    def exit_code(self) -> int | None:
        """None while it runs."""

    def start(self) -> None:
        """Start it once more."""


@dataclass(slots=True)
class _Life:
    began_s: float
    restarts: int = 0  # since it last ran steadily
    due_s: float | None = None  # while it waits to be started again


class Restarts:
    """Restarts members that died, with backoff. All members run when it is made."""

    def __init__(self, *, now_s: float) -> None:
        self._now_s = now_s
        self._lives: dict[str, _Life] = {}
        self._left: set[str] = set()  # told to go, by whomever

    def look(self, member: Process, *, now_s: float) -> str:
        """Start the member if it is time to; what to say of it, "" when it was said."""
        life = self._lives.setdefault(member.name, _Life(self._now_s))
        code = member.exit_code
        if code is None or member.name in self._left:
            return ""
        if code == 0:
            self._left.add(member.name)
            return "exited"
        if life.due_s is None:
            if now_s - life.began_s >= _STEADY_S:
                life.restarts = 0
            wait_s = _BACKOFF_S.delay(life.restarts)
            life.due_s, life.restarts = now_s + wait_s, life.restarts + 1
            how = f"signal {-code}" if code < 0 else f"exit code {code}"
            return f"died ({how}); restarting in {wait_s:.0f} s"
        if now_s >= life.due_s:
            try:
                member.start()
            except OSError as error:  # no memory or no room: what took them may be what ended it
                life.due_s = now_s + _BACKOFF_S.cap
                return f"failed to start ({error.strerror}); retrying in {_BACKOFF_S.cap:.0f} s"
            life.began_s, life.due_s = now_s, None
        return ""

    def has_left(self, member: Process) -> bool:
        """Whether it ended in peace, and stays away."""
        return member.name in self._left
