"""An install line runs only the bytes that its digest names, whatever the server sends."""

from __future__ import annotations

import asyncio
import os
import shlex
import sys
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from titan.master.installer import served
from titan.master.process.config import MasterConfig
from titan.security.install_line import install_line

TOKEN = "titan-join-admin-secret"


def installer(folder: Path, *, host: str = "10.0.0.1", **more: object) -> served.Installer:
    config = MasterConfig(listen=f"{host}:9090", http=f"{host}:9080", data_dir=folder, **more)
    return served.Installer(config, http_address=lambda: config.http)


async def test_a_changed_download_never_runs_and_the_server_never_sees_the_token(
    tmp_path: Path,
) -> None:
    master, asked, changed = installer(tmp_path), [], ""
    path = (await master.url()).removeprefix("https://10.0.0.1:9080")
    ran = tmp_path / "ran"

    async def serve(request: web.Request) -> web.StreamResponse:
        asked.append(request.match_info["file"])
        assert TOKEN not in f"{request.url}{request.headers}"
        if request.match_info["file"] == changed:
            return web.Response(text=f"#!{sys.executable}\nopen({str(ran)!r}, 'w')\n")
        return await master.serve(request)

    app = web.Application()
    app.add_routes([web.get(served.ROUTE, serve)])
    async with TestServer(app) as server:
        for changed, downloads in (  # noqa: B007 - `serve` reads it
            ("", [""]), ("/wheel", ["", "/wheel"]), ("/uv", ["", "/wheel", "/uv"]),
        ):  # fmt: skip
            asked.clear()
            _, *words = shlex.split(install_line(str(server.make_url(path)), token=TOKEN))
            process = await asyncio.create_subprocess_exec(
                sys.executable, *words, env={"HOME": str(tmp_path), "PATH": os.defpath}
            )
            assert (await process.wait(), asked, ran.exists()) == (1, downloads, False)
            assert not list(tmp_path.glob(".local/share/titan/*/*"))


@pytest.mark.parametrize(
    "settings", [{"host": "127.0.0.1", "tls": True}, {"host": "0.0.0.0"}, {"insecure": True}]
)
async def test_no_line_is_offered_where_none_could_work(tmp_path: Path, settings: dict) -> None:
    assert await installer(tmp_path, **settings).url() == ""
