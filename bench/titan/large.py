"""Large things, beside what plain tools need for them: `python -m bench.titan.large [artifact files log]`.

An artifact of 10 GB, one of 100,000 small files, and a log of 5 GB (`--share 0.1`: a tenth of each) pass
through three masters, a worker and the `titan` command on this machine. What arrives is compared with what
was sent. Each line has seconds; the processor seconds of all masters together, of the worker, and of the
command; the most memory that one of each had, in MB; and the machine's load average.

The artifact needs five times its size in the folder for temporary files.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import random
import resource
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import psutil
import uvloop

from bench.titan.cluster import BenchCluster, bench_cluster, has_workers
from titan.sdk import AsyncClient, TitanJob

MB: Final = 10**6
ARTIFACT_MB: Final = 10_000
COPIES: Final = 5  # three masters, the worker's cache, a job's folder
FILES: Final = 100_000
FILES_PER_FOLDER: Final = 1000
LOG_MB: Final = 5000
TEXT_MB: Final = 10  # which the job prints again and again
PATIENCE_S: Final = 3600
LOOK_EVERY_S: Final = 0.1
ROW: Final = "{:<36}{:>7}{:>9}{:>8}{:>9}{:>14}{:>6}"
TITAN: Final = f"{shlex.quote(sys.executable)} -m titan"
SUM_OF_FOLDER: Final = "cd {} && find . -type f | sort | xargs cksum | cksum"


class Trial:
    """A cluster, a folder to work in, and the lines of what is measured."""

    def __init__(self, cluster: BenchCluster, client: AsyncClient) -> None:
        self.client = client
        self.folder = cluster.local.data
        self._env = {**os.environ, "TITAN_MASTERS": ",".join(cluster.addresses)}
        self._masters = [psutil.Process(one.pid) for one in cluster.local.masters]
        self._workers = [psutil.Process(one.pid) for one in cluster.local.workers]
        self._shell: psutil.Process | None = None

    @contextlib.asynccontextmanager
    async def line(self, name: str) -> AsyncIterator[None]:
        """Measure what happens inside."""
        most = [0, 0, 0]
        looking = asyncio.create_task(self._note_memory(most), name="look at memory")
        before, start = self._cpu_s(), time.perf_counter()
        try:
            async with asyncio.timeout(PATIENCE_S):
                yield
        finally:
            looking.cancel()
            await asyncio.wait([looking])
        seconds = [time.perf_counter() - start]
        seconds += [now - was for now, was in zip(self._cpu_s(), before, strict=True)]
        cells = [*(f"{one:.1f}" for one in seconds), "/".join(str(one // MB) for one in most)]
        print(ROW.format(name, *cells, f"{os.getloadavg()[0]:.1f}"), flush=True)

    async def sh(self, command: str) -> bytes:
        """What a shell line prints in the folder."""
        process = await asyncio.create_subprocess_exec(
            "bash", "-o", "pipefail", "-c", command,
            cwd=self.folder, env=self._env, stdout=subprocess.PIPE,
        )  # fmt: skip
        with contextlib.suppress(psutil.NoSuchProcess):
            self._shell = psutil.Process(process.pid)
        said, _ = await process.communicate()
        assert process.returncode == 0, command
        return said

    async def timed(self, name: str, command: str) -> bytes:
        """The same, measured."""
        async with self.line(name):
            return await self.sh(command)

    def _cpu_s(self) -> list[float]:
        groups = (self._masters, self._workers)
        used = [sum(sum(one.cpu_times()[:2]) for one in group) for group in groups]
        return [*used, sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])]

    async def _note_memory(self, most: list[int]) -> None:
        while True:
            commands = []
            with contextlib.suppress(psutil.NoSuchProcess):
                commands = [self._shell, *self._shell.children()] if self._shell else []
            for at, group in enumerate((self._masters, self._workers, commands)):
                with contextlib.suppress(psutil.NoSuchProcess):
                    most[at] = max([most[at], *(one.memory_info().rss for one in group)])
            await asyncio.sleep(LOOK_EVERY_S)


async def _until(holds: Callable[[], bool]) -> None:
    while not holds():
        await asyncio.sleep(LOOK_EVERY_S)


def through_socket(path: str, times: int = 1) -> None:
    """Read a file, send it over loopback, and throw it away there."""

    def take(server: socket.socket) -> None:
        room = bytearray(MB)
        with server.accept()[0] as connection:
            while connection.recv_into(room):
                pass

    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor(1) as other:
        taken = other.submit(take, server)
        with socket.create_connection(server.getsockname()) as out, open(path, "rb") as file:
            for _ in range(times):
                file.seek(0)
                while piece := file.read(MB):
                    out.sendall(piece)
        taken.result()


async def _plain_socket(trial: Trial, path: Path, *, times: int = 1) -> None:
    code = f"from bench.titan.large import through_socket as go; go({str(path)!r}, {times})"
    command = shlex.join([sys.executable, "-c", code])
    await trial.timed("  a plain socket", f"cd {shlex.quote(str(Path.cwd()))} && {command}")


async def _hand_on(trial: Trial) -> None:
    """The folder `data` is left by a job, taken by another, and brought here."""
    sent = await trial.sh(SUM_OF_FOLDER.format("data"))
    await trial.timed("  cp, sync", "cp -r --reflink=never data copy && sync -f copy")
    await trial.sh("rm -r copy")
    await trial.timed("  sha256sum", "find data -type f | xargs sha256sum > /dev/null")
    move = ["mv", str(trial.folder / "data"), "."]
    async with trial.line("  a job leaves it"):
        leave = TitanJob("leave", command=move, artifacts={"out": ["data"]}, retries=0)
        run = await trial.client.runs.submit_job(leave)
        assert await run.wait() == "COMPLETED", await trial.client.jobs.list(run)
        await _until(lambda: not any(trial.folder.glob("master-*/blobs/partial/*")))
    await trial.sh("rm worker-1/files/*")  # as a worker that has never seen it
    async with trial.line("  a job takes it from the masters"):
        move = ["mv", "data", str(trial.folder / "taken")]
        await run.add([TitanJob("take", command=move, artifacts={"in": ["leave:data"]})])
        assert await run.wait() == "COMPLETED", await trial.client.jobs.list(run)
    assert await trial.sh(SUM_OF_FOLDER.format("taken")) == sent
    await trial.sh("rm -r taken worker-1/files/*")
    await trial.timed("  titan artifacts get", f"{TITAN} artifacts get {run} got > /dev/null")
    assert await trial.sh(SUM_OF_FOLDER.format("$(find got -maxdepth 2 -name data)")) == sent


def _write_noise(path: Path, *, size_mb: int) -> None:
    path.parent.mkdir()
    noise = random.randbytes(MB - 8)
    with path.open("wb") as file:
        for number in range(size_mb):
            file.write(number.to_bytes(8) + noise)
        os.fsync(file.fileno())


async def artifact(trial: Trial, share: float) -> None:
    size_mb, path = round(ARTIFACT_MB * share), trial.folder / "data" / "large"
    print(f"one file of {size_mb:,} MB")
    await asyncio.to_thread(_write_noise, path, size_mb=size_mb)
    await _plain_socket(trial, path)
    await _hand_on(trial)


def _write_files(root: Path, *, count: int) -> None:
    for number in range(count):
        folder = root / str(number // FILES_PER_FOLDER)
        if not number % FILES_PER_FOLDER:
            folder.mkdir(parents=True)
        (folder / f"{number}.bin").write_bytes(random.randbytes(random.randrange(2000)))


async def files(trial: Trial, share: float) -> None:
    count = round(FILES * share)
    print(f"{count:,} files of up to 2 kB")
    await asyncio.to_thread(_write_files, trial.folder / "data", count=count)
    await _hand_on(trial)


def _write_text(path: Path) -> None:
    lines = (
        f"2026-01-01 12:00:00 INFO step={step} loss={random.random():.6f} took={step % 97} ms\n"
        for step in range(TEXT_MB * MB // 50)
    )
    path.write_text("".join(lines)[: TEXT_MB * MB - 1] + "\n")


async def log(trial: Trial, share: float) -> None:
    times, text = max(1, round(LOG_MB * share / TEXT_MB)), trial.folder / "text"
    print(f"a log of {times * TEXT_MB:,} MB")
    await asyncio.to_thread(_write_text, text)
    prints = f"for _ in $(seq {times}); do cat {shlex.quote(str(text))}; done"
    await _plain_socket(trial, text, times=times)
    sent = await trial.timed("  tee FILE | cksum", f"{prints} | tee copy | cksum && rm copy")
    run = await trial.client.runs.submit_job(TitanJob("prints", command=prints))
    read = f"{TITAN} logs {run} prints"
    assert await trial.timed("  titan logs --follow | cksum", f"{read} --follow | cksum") == sent
    async with trial.line("  … until the masters have it"):
        await _until(lambda: not any(trial.folder.glob("worker-1/logs/*/*.unsent")))
    await trial.sh("rm worker-1/logs/*/*.log")
    assert await trial.timed("  titan logs | cksum", f"{read} | cksum") == sent
    assert not await trial.timed("  titan logs --grep, no match", f"{read} --grep ERROR")


TRIALS: Final = {"artifact": artifact, "files": files, "log": log}


async def measure(names: list[str], *, share: float) -> None:
    print(ROW.format("", "s", "masters", "worker", "command", "MB", "load"))
    for name in names:
        async with bench_cluster() as cluster, AsyncClient(cluster.addresses) as client:
            await has_workers(client, timeout_s=60)
            await TRIALS[name](Trial(cluster, client), share)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("trials", nargs="*", default=list(TRIALS), help=", ".join(TRIALS))
    parser.add_argument("--share", type=float, default=1.0, help="of the full sizes")
    asked = parser.parse_args()
    if not set(asked.trials) <= set(TRIALS):
        parser.error(f"the trials are {', '.join(TRIALS)}")
    needed_mb = round(COPIES * ARTIFACT_MB * asked.share) if "artifact" in asked.trials else 0
    if shutil.disk_usage(tempfile.gettempdir()).free < needed_mb * MB:
        parser.error(f"{tempfile.gettempdir()} needs {needed_mb:,} MB; set TMPDIR or --share")
    uvloop.run(measure(asked.trials, share=asked.share))


if __name__ == "__main__":
    main()
