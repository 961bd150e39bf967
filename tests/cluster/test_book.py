"""Every command of the operator's book works, in the order of the page, on a cluster that it builds itself.

Machines are folders and addresses of loopback: m3 is 127.0.0.3. `sudo` is left out, and services are
those of `systemd.py`; the rest is typed as the page has it. A block says on its first line which machine it
is for, else it is the operator's own.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.cluster import forks, systemd
from tests.cluster.cluster import CALM, wait_until
from tests.cluster.receiver import receiving
from titan.cli.local import quiet_ports

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]
ROOT = Path(__file__).parents[2]
PAGES = ROOT / "docs/operate"
LAPTOP = "laptop"
TROUBLES = "Common problems"
TITAN = """#!/bin/sh
case $1 in install | doctor) export {script}="$0-adapted" ;; esac
exec {forked} "$@"
"""
ADAPTED = """
import sys, pathlib
words = sys.argv[1:]
if words[:1] == ["install"]:  # without root, and safe although it is loopback
    from titan.cli.servers import install
    install._BOOTED = pathlib.Path("/")
    name = pathlib.Path.home().name
    own = ["--name", name]
    if "node" in words:  # All the peers are on this machine.
        peers = words[words.index("--peers") + 1].split(",")
        listen = next(one for one in peers if f".{{name[1:]}}:" in one)
        own = ["--tls", "--listen", listen, "--http", f"127.0.0.{{name[1:]}}:{http}", "--slots", "1"]
    words = ["install", "--user", *words[1:], *own]
if words[:1] == ["doctor"]:  # on its own machine
    from titan.cli.checkup import processes
    home, all = pathlib.Path.home(), processes.running
    processes.running = lambda: [one for one in all() if home in one.data.parents]
sys.argv = ["titan", *words]
"""
SYSTEMD = "#!{python} -S\nimport sys\nfrom tests.cluster import systemd\nsys.exit(systemd.main())\n"
SUDO = '#!/bin/sh\nexec "$@"\n'


class Block(NamedTuple):
    """Commands for one machine. `about`: the heading above them."""

    about: str
    machine: str
    text: str


def blocks(page: str) -> Iterator[Block]:
    """Those of the page in order; in the table of troubles each command is one."""
    about = ""
    for heading, text, row in re.findall(
        r"^##+ ([^\n]+)$|^```sh\n(.*?)^```|^\|[^\n]*\| ([^|\n]*) \|$",
        page,
        re.MULTILINE | re.DOTALL,
    ):
        about = heading or about
        if text:
            found = re.match(r"# on (?:the )?(\S+)", text)
            yield Block(about, found[1] if found else LAPTOP, text)
        for command in re.findall(r"`([^`]+)`", row) if about == TROUBLES else ():
            yield Block(about, "m1" if command.startswith("sudo") else LAPTOP, command)


class Book:
    """The machines, and what was printed on them."""

    def __init__(self, folder: Path, *, hook: str) -> None:
        self.folder = folder
        ((port, http),) = quiet_ports(1)
        self._given = {
            r"10\.0\.0\.(\d+)": rf"127.0.0.\1:{port}",
            r"127\.0\.0\.1:9190": f"127.0.0.1:{quiet_ports(1)[0][0]}",
            r"/mnt/": f"{folder}/mnt/",
            r"https://hooks\.example\.org/titan": hook,
        }
        self._tools = folder / "bin"
        self._tools.mkdir()
        (folder / "mnt").mkdir()
        for name, text in (
            ("titan", TITAN), ("titan-adapted", ADAPTED), ("sudo", SUDO),
            ("systemctl", SYSTEMD), ("journalctl", SYSTEMD),
        ):  # fmt: skip
            (self._tools / name).write_text(
                text.format(
                    python=sys.executable, forked=forks.program(), script=forks.SCRIPT, http=http
                )
            )
            (self._tools / name).chmod(0o755)

    def home(self, machine: str) -> Path:
        found = self.folder / machine
        found.mkdir(exist_ok=True)
        return found

    async def typed(self, block: Block) -> str:
        """What the commands print. Fails unless all of them succeed."""
        text = block.text
        for written, meant in self._given.items():
            text = re.sub(written, meant, text)
        for kind in set(re.findall(r"titan-join-(\w+)-…", text)):
            text = text.replace(f"titan-join-{kind}-…", await self._token(kind))
        home, begun_s = self.home(block.machine), time.monotonic()
        process = await asyncio.create_subprocess_exec(
            "bash", "-ec", text, cwd=home, env=self._environment(home),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
        )  # fmt: skip
        async with asyncio.timeout(60):
            out, _ = await process.communicate()
        printed, took_s = out.decode(), time.monotonic() - begun_s
        with (self.folder / "printed").open("a") as book:
            about = f"{block.about}, on {block.machine}, {took_s:.1f} s"
            book.write(f"--- {about}\n{block.text}\n{printed}\n")
        assert process.returncode == 0, f"{block.about}, on {block.machine}:\n{text}\n{printed}"
        return printed

    def _environment(self, home: Path) -> dict[str, str]:
        given = {k: v for k, v in os.environ.items() if not k.startswith(("TITAN_", "XDG_"))}
        return given | {
            **CALM,
            "TITAN_RUN_AS": "root",  # Other users cannot enter the homes of these machines.
            "HOME": str(home),
            "PATH": f"{self._tools}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "XDG_CONFIG_HOME": str(home / "config"),
            "XDG_DATA_HOME": str(home / "data"),
        }

    async def _token(self, kind: str) -> str:
        """The newest of the kind that anybody was shown."""

        async def look() -> list[str]:
            seen = [*self.folder.glob("m*/data/*.log"), self.folder / "printed"]
            text = "".join(path.read_text() for path in seen if path.exists())
            return re.findall(rf"titan-join-{kind}-[\w.=-]+", text)

        return str((await wait_until(look, bool, timeout_s=20))[-1])

    async def json(self, *words: str) -> object:
        return json.loads(
            await self.typed(Block("the test", LAPTOP, f"titan {' '.join(words)} --json"))
        )

    def end(self, machine: str, *, by: signal.Signals = signal.SIGKILL) -> None:
        """All services of a machine."""
        for note in self.home(machine).glob("data/*.pid"):
            systemd.stop(note, by=by)


@pytest.fixture
async def book(tmp_path: Path) -> AsyncIterator[Book]:
    async with receiving() as hook:
        made = Book(tmp_path, hook=hook.url)
        try:
            yield made
        finally:
            for machine in tmp_path.glob("m[0-9]*"):
                made.end(machine.name)


async def _a_master_dies(book: Book) -> None:
    book.end("m3")


async def _a_bad_night(book: Book) -> None:
    """A run that failed, and one whose job no worker takes."""
    project = "mkdir -p night; cd night; "
    failing = "echo 'jobs: [{id: load, command: exit 3, retries: 0}]' > load.yaml"
    waiting = "echo 'jobs: [{id: train, command: hostname, requirement: GPU}]' > train.yaml"
    tried = "! titan run load.yaml; titan deploy train.yaml"
    await book.typed(Block("the test", LAPTOP, f"{project}{failing}; {waiting}; {tried}"))


async def _a_master_is_down(book: Book) -> None:
    book.end("m1")


async def _a_backup_is_made(book: Book) -> None:
    async def look() -> int:
        return len([*book.folder.glob("mnt/backups/states/*.titan")])

    await wait_until(look, bool, timeout_s=30)


BEFORE: dict[str, Callable[[Book], Awaitable[None]]] = {
    "titan cluster backups verify": _a_backup_is_made,
    "Replace a machine": _a_master_dies,
    TROUBLES: _a_bad_night,
    "sudo systemctl start titan-node": _a_master_is_down,
}


async def test_every_command_of_the_book_works(book: Book) -> None:
    about, begun_s = "", time.monotonic()
    troubleshooting = (PAGES / "troubleshooting.md").read_text()
    page = (PAGES / "deployment.md").read_text()
    page += troubleshooting[troubleshooting.index(f"## {TROUBLES}") :]
    for name, text in re.findall(r"```yaml\n# (\S+)\n(.*?)```", page, re.DOTALL):
        (book.home(LAPTOP) / name).write_text(text)
    typed = list(blocks(page))
    assert {"Install", "Back up", TROUBLES} <= {one.about for one in typed}
    for block in typed:
        for first, happens in BEFORE.items():
            if first in block.text or first == block.about != about:
                await happens(book)
        about = block.about
        await book.typed(block)
    masters = (await book.json("cluster", "status"))["masters"]  # type: ignore[index]
    assert [one["role"] for one in masters].count("down") == 0, masters
    sys.stdout.write(f"{time.monotonic() - begun_s:.1f} s\n")
