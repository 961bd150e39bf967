"""The guides for web applications work as written, with their real servers."""

import asyncio
import os
import re
import shlex
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from bench.program import end
from tests.cluster.cluster import Cluster, wait_until
from tests.contract.programs import write_files
from tests.examples.manual import Reader, blocks, shows
from titan.cli.local import quiet_ports


@pytest.mark.cluster
@pytest.mark.timeout(240)
@pytest.mark.parametrize("page", ["recipes/fastapi.md", "recipes/django.md"])
async def test_a_web_guide_works_as_written(page: str, shared: Cluster, tmp_path: Path) -> None:
    await follow_web_guide(page, shared, tmp_path)


async def follow_web_guide(page: str, shared: Cluster, tmp_path: Path) -> None:
    env = {
        **os.environ,
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "TITAN_MASTERS": shared.addresses[0],
        "HOME": str(tmp_path),
        "no_proxy": "127.0.0.1",
    }
    ((port, _),) = quiet_ports(1)
    places = {":8000": f":{port}", " 8000": f" {port}", "/var/tmp/shop": f"{tmp_path}/shop"}
    reader = Reader(tmp_path, env=env, places=places)
    *files, starting, session = blocks(page)
    write_files(reader.folder, {block.file: reader._placed(block.text) for block in files})
    *preparations, serve = (command for command, _ in starting.commands())
    for command in preparations:
        await asyncio.to_thread(reader.check, command, None, where=page)

    async def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    argv, ticket = shlex.split(reader._placed(serve)), ""
    with (tmp_path / "server.log").open("w+") as log:
        server = subprocess.Popen(argv, cwd=reader.folder, env=reader.env, stderr=log)  # noqa: ASYNC220
        try:
            await wait_until(is_listening, bool, timeout_s=90)
            for command, shown in session.commands():
                code, printed = await asyncio.to_thread(
                    reader.run, command.replace("TICKET", ticket)
                )
                assert (code, shows(shown, printed)) == (0, True), printed
                ticket = "".join(re.findall(r'"ticket": ?"(.+?)"', printed)) or ticket
        finally:
            end(server)
            log.seek(0)
            sys.stderr.write(logged := log.read())
    assert "titan:" not in logged
