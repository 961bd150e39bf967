"""The files that an install line downloads. They are served to whoever knows the script's digest."""

from __future__ import annotations

import asyncio
import hashlib
import logging
import os
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from titan.config import is_loopback, split_address
from titan.master.process.config import MasterConfig
from titan.wire.messages import GetInstaller, InstallerAt

if TYPE_CHECKING:
    from aiohttp import web

log = logging.getLogger(__name__)
ROUTE: Final = r"/install/{digest:[0-9a-f]{64}}{file:(/wheel|/uv)?}"
EVERYWHERE: Final = ("0.0.0.0", "::")  # noqa: S104 - listened on, but no address of anybody


class Files(NamedTuple):
    """The same bytes after a restart, so that a printed line works until the master is upgraded."""

    digest: str  # of the script
    script: bytes
    wheel: bytes
    uv: Path


class Installer:
    """Packs its files when they are first needed."""

    def __init__(self, config: MasterConfig, *, http_address: Callable[[], str]) -> None:
        self._config = config
        self._http_address = http_address
        self._files: Files | None = None
        self._packing = asyncio.Lock()
        has_tokens = config.uses_tls and config.own_files is None and not config.join_secret
        addresses = (config.listen, config.http)
        self._is_offered = has_tokens and all(map(_is_reachable, addresses))

    async def url(self) -> str:
        """Where the script is; "" if other machines cannot join this way."""
        files = await self._packed()
        scheme = "http" if self._config.is_lenient else "https"
        return f"{scheme}://{self._http_address()}/install/{files.digest}" if files else ""

    async def tell(self, _message: GetInstaller) -> InstallerAt:
        """For a client, whose connection proves where the digest comes from."""
        return InstallerAt(url=await self.url())

    async def serve(self, request: web.Request) -> web.StreamResponse:
        """One of the files."""
        from aiohttp import web

        files = await self._packed()
        if files is None or request.match_info["digest"] != files.digest:
            # Python shows only the reason.
            reason = "this line is for another release; titan tokens create prints a new one"
            return web.Response(status=404, reason=reason, text=reason)
        if request.match_info["file"] == "/uv":
            return web.FileResponse(files.uv)
        return web.Response(body=files.wheel if request.match_info["file"] else files.script)

    async def _packed(self) -> Files | None:
        async with self._packing:
            if self._is_offered and self._files is None:
                try:
                    self._files = await asyncio.to_thread(pack, self._config)
                except (OSError, ImportError) as error:
                    log.warning("new machines cannot install Titan from this master: %s", error)
                    self._is_offered = False
            return self._files


def _is_reachable(address: str) -> bool:
    host = split_address(address)[0] if address else ""
    return bool(host) and host not in EVERYWHERE and not is_loopback(host)


def pack(config: MasterConfig) -> Files:
    """Reads the installation. Blocks."""
    from importlib import metadata

    import uv

    from titan.master.providers.ssh import scripts
    from titan.master.providers.ssh.release import pack_release

    release, program, here = pack_release(with_extras=True), Path(uv.find_uv_bin()), os.uname()
    with program.open("rb") as file:
        uv_digest = hashlib.file_digest(file, "sha256").hexdigest()
    offer = {
        "master": config.listen,
        "http_port": str(split_address(config.http)[1]),
        "version": metadata.version("titan-cluster"),
        "release": release.id,
        "python": release.python,
        "platform": f"{here.sysname} {here.machine}",
        "wheel_name": release.wheel_name,
        "wheel": hashlib.sha256(release.wheel).hexdigest(),
        "uv": uv_digest,
        "uv_version": metadata.version("uv"),
        "constraints": release.constraints.decode(),
        "extras": " ".join(release.extras),
        "install": scripts.PRELUDE + scripts.INSTALL,
    }
    source = Path(__file__).with_name("script.py").read_text("utf-8")
    script = f"{source}\n\nmain({offer!a})\n".encode()
    return Files(hashlib.sha256(script).hexdigest(), script, release.wheel, program)
