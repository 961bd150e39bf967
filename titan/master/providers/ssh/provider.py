"""Chooses a free host for each launch. The hosts' directories are the record of what runs where."""

from __future__ import annotations

import asyncio
import io
import math
import os
import secrets
import shlex
import shutil
import tarfile
import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote

import msgspec

from titan.common.backoff import Backoff
from titan.limits import (
    SSH_CALL_TIMEOUT_S,
    SSH_CONNECT_TIMEOUT_S,
    SSH_CONNECTIONS_MAX,
    SSH_HOST_BACKOFF_CAP_S,
    SSH_INSTALL_TIMEOUT_S,
)
from titan.master.providers.ssh import scripts
from titan.master.providers.ssh.options import SshOptions
from titan.master.providers.ssh.release import Release, pack_release
from titan.providers import (
    LaunchStatus,
    Phase,
    PoolConfig,
    PoolStatus,
    Provider,
    ProviderContext,
    ProviderFailed,
    UserError,
    WorkerOrder,
    run_program,
    worker_command,
)

_FRESH_S: Final = 1.0  # launches that are recorded together share one survey
# These take precedence over the user's configuration.
_SETTINGS: Final = (
    "BatchMode=yes",
    "StrictHostKeyChecking=yes",
    f"ConnectTimeout={SSH_CONNECT_TIMEOUT_S}",
    "ServerAliveInterval=15",
    "ClearAllForwardings=yes",
    "ForwardAgent=no",
    "RemoteCommand=none",
)


@dataclass
class _Seat:
    """Holds what this master remembers of a host. Losing it costs only time."""

    host: Host
    survey: Survey | None = None  # None: unreachable
    surveyed_s: float = -math.inf  # when that survey began
    error: str = ""
    failures: int = 0
    retry_s: float = -math.inf
    claim: str = ""  # the launch that is being installed or started on it
    progress: str = ""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)  # of its survey

    @property
    def is_free(self) -> bool:
        if self.survey is None or self.claim or time.monotonic() < self.retry_s:
            return False
        return all(one.phase == Phase.FAILED for one in self.survey.launches.values())

    def has(self, launch: str) -> bool:
        return self.survey is not None and launch in self.survey.launches

    def fail(self, error: ProviderFailed) -> None:
        self.error, self.failures = str(error), self.failures + 1
        self.retry_s = time.monotonic() + Backoff(1, cap=SSH_HOST_BACKOFF_CAP_S).delay(
            self.failures
        )


class SshProvider(Provider):
    """Runs at most one worker of a pool on each of its hosts."""

    poll_s = 2.0

    def __init__(self, context: ProviderContext) -> None:
        super().__init__(context)
        self._seats: dict[tuple[str, str], dict[tuple[str, ...], _Seat]] = {}  # by pool and host
        self._connections = asyncio.Semaphore(SSH_CONNECTIONS_MAX)
        self._release: Release | None = None
        self._packing = asyncio.Lock()

    async def validate(self, pool: PoolConfig) -> None:
        """Checks the options without connecting: hosts may be down for now."""
        hosts = pool.parse(SshOptions).destinations
        if pool.workers_max > len(hosts):
            raise UserError(
                f"the maximum of {pool.workers_max} workers is above the {len(hosts)} hosts",
                hint="each host runs one worker; use --slots for more jobs per host",
            )
        if await asyncio.to_thread(shutil.which, "ssh") is None:
            raise UserError("the master has no ssh command", hint="install the OpenSSH client")
        for seat in self._seats.get((pool.cluster, pool.name), {}).values():
            seat.retry_s = -math.inf  # whoever sets a pool again has usually repaired something

    async def launch(self, order: WorkerOrder) -> None:
        """Starts the worker on the first free host where that works."""
        seats = await self._survey(order.pool, since_s=time.monotonic() - _FRESH_S)
        if any(seat.has(order.launch) for seat in seats):
            return
        for seat in seats:
            if not seat.is_free:
                continue
            seat.claim = order.launch
            try:
                await self._start(seat, order)
            except ProviderFailed as error:
                seat.fail(error)
            else:
                seat.error, seat.failures = "", 0
                return
            finally:
                seat.claim = seat.progress = ""
        raise ProviderFailed(_errors(seats) or "every host already runs a worker of this pool")

    async def _start(self, seat: _Seat, order: WorkerOrder) -> None:
        survey, release_id = seat.survey, ""
        assert survey is not None
        if not order.pool.parse(SshOptions).environment:
            release = await self._packed()
            release_id = release.id
            if release.id not in survey.has:
                seat.progress = f"installing Titan on {seat.host.name}"
                await seat.host.install(release, survey)
        async with seat.lock:
            seat.surveyed_s = -math.inf
            await seat.host.start(order, release=release_id, address=survey.address)
            survey.launches[order.launch] = LaunchStatus(Phase.STARTING)
            seat.survey = survey

    async def _packed(self) -> Release:
        async with self._packing:
            if self._release is None:
                self._release = await asyncio.to_thread(pack_release)
            return self._release

    async def end(self, order: WorkerOrder) -> None:
        """Stops it wherever it is found. On an unreachable host it is later found as an orphan."""
        for seat in await self._survey(order.pool, since_s=time.monotonic() - _FRESH_S):
            if seat.has(order.launch):
                try:
                    await seat.host.stop(order.launch)
                finally:
                    async with seat.lock:
                        seat.surveyed_s = -math.inf

    async def status(self, pool: PoolConfig, launches: Collection[str]) -> PoolStatus:
        """Return what the reachable hosts have, and the errors of the others."""
        seats = await self._survey(pool, since_s=time.monotonic())
        found: dict[str, LaunchStatus] = {}
        is_complete = all(seat.survey is not None for seat in seats)
        for seat in seats:
            for launch, status in (seat.survey or Survey()).launches.items():
                if launch not in found or status.phase != Phase.FAILED:  # a duplicate has exited
                    found[launch] = status
        for seat in seats:
            if seat.progress:  # a slow installation is not a worker that failed to register
                found[seat.claim] = LaunchStatus(Phase.QUEUED, seat.progress)
        return PoolStatus(found, is_complete=is_complete, warning=_errors(seats))

    async def _survey(self, pool: PoolConfig, *, since_s: float) -> list[_Seat]:
        """Return the pool's hosts, each surveyed after `since_s` unless it is unreachable and backing
        off."""
        options = pool.parse(SshOptions)
        known = self._seats.setdefault((pool.cluster, pool.name), {})
        seats = []
        for name in options.destinations:
            key = (
                name,
                options.ssh_config,
                options.directory,
                options.environment,
                options.index_url,
            )
            if key not in known:
                known[key] = _Seat(Host(name, pool, options))
            seats.append(known[key])
        await asyncio.gather(*(self._survey_one(seat, since_s) for seat in seats))
        return seats

    async def _survey_one(self, seat: _Seat, since_s: float) -> None:
        async with seat.lock, self._connections:
            now_s, was_down = time.monotonic(), seat.survey is None
            if seat.surveyed_s >= since_s or (was_down and now_s < seat.retry_s):
                return
            try:
                seat.survey = await seat.host.survey()
            except ProviderFailed as error:
                seat.survey = None
                seat.fail(error)
            else:
                if was_down:
                    seat.error, seat.failures = "", 0
            seat.surveyed_s = now_s


def _errors(seats: list[_Seat]) -> str:
    return "; ".join(seat.error for seat in seats if seat.error)


# --- Running the scripts on one host --------------------------------------------------------------


class Survey(msgspec.Struct, kw_only=True):
    address: str = ""  # at which the master reached it
    platform: str = ""  # `uname -sm`
    has: set[str] = set()  # "uv", and the ids of installed releases
    launches: dict[str, LaunchStatus] = {}


class Host:
    """Methods raise `ProviderFailed` with the host's name and the output of `ssh`."""

    def __init__(self, name: str, pool: PoolConfig, options: SshOptions) -> None:
        self.name = name
        self._options = options
        self._root = options.directory.removeprefix("~/")
        self._place = "/".join(map(_file_name, (pool.cluster, pool.name, name)))

    async def survey(self) -> Survey:
        """Lists the pool's launches and the installed releases."""
        found = Survey()
        for line in (await self._script(scripts.SURVEY)).splitlines():
            kind, _, rest = line.partition(f"{scripts.MARK} ")[2].partition(" ")
            if kind in ("address", "platform"):
                setattr(found, kind, rest)
            elif kind == "has":
                found.has.add(rest)
            elif kind in ("running", "exited"):
                launch, _, log = rest.partition(" ")
                phase = Phase.STARTING if kind == "running" else Phase.FAILED
                message = f"{kind} on {self.name}: {log.strip()}".removesuffix(": ")
                found.launches[unquote(launch)] = LaunchStatus(phase, message)
        if not found.platform:
            raise ProviderFailed(f"{self.name}: the login did not run a shell command")
        return found

    async def install(self, release: Release, survey: Survey) -> None:
        """Installs the release in a new virtual environment, with the master's uv if the host has none."""
        needs_uv, here = "uv" not in survey.has, os.uname()
        if needs_uv and survey.platform != f"{here.sysname} {here.machine}":
            raise ProviderFailed(f"{self.name}: install uv there, because it is {survey.platform}")
        build = secrets.token_hex(6)
        archive = await asyncio.to_thread(_archive, release, with_uv=needs_uv)
        upload = f"{self._root}/builds/{build}\n".encode() + archive
        await self._run(scripts.UPLOAD, upload, timeout_s=SSH_INSTALL_TIMEOUT_S)
        await self._script(
            scripts.INSTALL,
            timeout_s=SSH_INSTALL_TIMEOUT_S,
            build=build,
            release=release.id,
            python=release.python,
            index=self._options.index_url,
            module="titan.exec.app",
        )

    async def start(self, order: WorkerOrder, *, release: str, address: str) -> None:
        """Starts the worker in its own session, unless the launch already has a directory."""
        extra = ["--log-file", "log", *(["--advertise", address] if address else [])]
        await self._script(
            scripts.START,
            arguments=worker_command(order, program=(), data="data", extra=extra),
            launch=_file_name(order.launch),
            token=order.token,
            release=release,
            environment=self._options.environment.removeprefix("~/"),
        )

    async def stop(self, launch: str) -> None:
        """Stops the launch's worker and deletes its directory."""
        await self._script(scripts.STOP, launch=_file_name(launch))

    async def _script(
        self,
        script: str,
        *,
        timeout_s: float = SSH_CALL_TIMEOUT_S,
        arguments: Sequence[str] = (),
        **variables: str,
    ) -> str:
        variables |= {"root": self._root, "place": self._place}
        lines = [f"{name}={shlex.quote(value)}" for name, value in variables.items()]
        lines += [f"set -- {shlex.join(arguments)}", scripts.PRELUDE, script]
        # The braces make the shell read all of it first, so a broken connection runs no part of it.
        text = "{\n" + "\n".join(lines) + "\n} </dev/null\n"
        return await self._run("sh -s", text.encode(), timeout_s=timeout_s)

    async def _run(self, remote: str, stdin: bytes, *, timeout_s: float) -> str:
        command = ["ssh", "-T", *(f"-o{setting}" for setting in _SETTINGS)]
        if self._options.ssh_config:
            command += ["-F", str(Path(self._options.ssh_config).expanduser())]
        try:
            done = await run_program(
                [*command, "--", self.name, remote], stdin=stdin, timeout_s=timeout_s
            )
        except ProviderFailed as error:
            # The cause comes last, after banners and warnings.
            raise ProviderFailed(f"{self.name}: {' '.join(str(error).split())[-600:]}") from None
        return done.stdout


def _file_name(text: str) -> str:
    """Return one visible path component, also for names such as `..`."""
    name = quote(text, safe="@")
    return "%2E" + name[1:] if name.startswith(".") else name or "-"


def _archive(release: Release, *, with_uv: bool) -> bytes:
    files = {release.wheel_name: release.wheel, "constraints.txt": release.constraints}
    if with_uv:
        import uv

        files["uv"] = Path(uv.find_uv_bin()).read_bytes()
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=1) as archive:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(data), 0o755 if name == "uv" else 0o644
            archive.addfile(member, io.BytesIO(data))
    return packed.getvalue()
