"""One host of one pool: runs the scripts there and reads their answers."""

from __future__ import annotations

import asyncio
import io
import os
import secrets
import shlex
import tarfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote

import msgspec

from titan.limits import SSH_CALL_TIMEOUT_S, SSH_CONNECT_TIMEOUT_S, SSH_INSTALL_TIMEOUT_S
from titan.master.providers.ssh import scripts
from titan.master.providers.ssh.options import SshOptions
from titan.master.providers.ssh.release import Release
from titan.providers import (
    LaunchStatus,
    Phase,
    PoolConfig,
    ProviderFailed,
    WorkerOrder,
    run_program,
    worker_command,
)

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


class Survey(msgspec.Struct, kw_only=True):
    """What a host has."""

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
    """One visible path component, also for names such as `..`."""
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
