"""This machine, as Titan's processes need it: disks, limits, certificates, and what it can do for jobs."""

from __future__ import annotations

import contextlib
import datetime
import errno
import os
import platform
import resource
import shutil
import subprocess
import tempfile
import time
from collections.abc import Container, Iterator, Sequence
from pathlib import Path
from statistics import median
from typing import Final

import psutil

from titan import __version__
from titan.cli.checkup.findings import NOTE, OK, WRONG, Finding, judged
from titan.cli.checkup.processes import MASTER, WORKER, Process
from titan.common.system_calls import HAS_PROC, sync_fully
from titan.files.data_folders import CREDENTIALS
from titan.limits import DESCRIPTORS_RESERVED, DISK_RESERVE_BYTES, MIB
from titan.security.certificates import validity
from titan.security.credentials import Credentials
from titan.spec.byte_sizes import format_size
from titan.wire.own_troubles import disk_name, ends_soon, least_bytes, low_bytes
from titan.wire.room import WANTED

SYNCS: Final = 15
FILES_FEW: Final = 5216  # enough for two thousand workers
FILES_WRONG: Final = 2 * DESCRIPTORS_RESERVED  # hardly anybody can connect
ENGINE_TIMEOUT_S: Final = 10.0
SYNC_SLOW_S: Final = 0.02  # every commit waits for a majority of disks
SYNC_WRONG_S: Final = 0.2  # near the time after which masters doubt their leader

_LOOK: Final = "pass the process's data directory with --data"
_REMEDIES: Final = {
    errno.EACCES: "run this as the user of the process, or as root",
    errno.EROFS: "check dmesg for disk errors, which make a disk read-only; otherwise remount it with rw",
    errno.ENOSPC: "the disk may be out of inodes: df -i",
    errno.EDQUOT: "the user's disk quota is exceeded: quota",
    errno.EIO: "the disk is failing: remove this machine from the cluster and replace the disk",
}


def look(
    processes: list[Process], *, engine: str = "", listed: Container[str] = ()
) -> Iterator[Finding]:
    """What concerns the machine, then each process. `engine` overrides that of the workers.

    `listed`: the subjects of the cluster's own findings, which are not repeated.
    """
    yield Finding(
        "Titan", OK, f"{__version__}, Python {platform.python_version()}, {platform.platform()}"
    )
    yield _files(next((process for process in processes if process.kind == MASTER), None))
    for process in processes:
        yield from _folder(process, listed=listed)
        yield from _certificate(process)
    if workers := [process for process in processes if process.kind == WORKER]:
        yield from _engines(workers, engine)
        yield from _for_jobs(engine or workers[0].engine)


def _files(process: Process | None) -> Finding:
    """By the limit of the process, which is seldom that of a shell."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    if process and process.pid and HAS_PROC:
        with contextlib.suppress(psutil.Error):
            _, most = psutil.Process(process.pid).rlimit(psutil.RLIMIT_NOFILE)
    is_unlimited = most == resource.RLIM_INFINITY
    return judged(
        f"open files of the {process.kind}" if process else "open files",
        "no limit" if is_unlimited else f"{most:,} at most",
        wrong=not is_unlimited and most < FILES_WRONG,
        note=not is_unlimited and most < FILES_FEW,
        remedy=f"a master in a large cluster needs {WANTED:,}: set LimitNOFILE= in its unit, or "
        "ulimit -Hn",
    )


def _folder(process: Process, *, listed: Container[str] = ()) -> Iterator[Finding]:
    about = f"disk of the {process.kind} in {process.data}"
    try:
        usage, is_master = shutil.disk_usage(process.data), process.kind != WORKER
        space = judged(
            about,
            f"{format_size(usage.free)} of {format_size(usage.total)} free",
            wrong=usage.free < least_bytes(usage.total, is_master=is_master),
            note=usage.free < low_bytes(usage.total, is_master=is_master),
            remedy="free up disk space: jobs need it for their files"
            if process.kind == WORKER
            else f"free up disk space: below {DISK_RESERVE_BYTES // MIB} MiB a master rejects "
            "new work",
        )
        names = (disk_name(process.data), *(process.masters if process.kind == MASTER else ()))
        if not any(f"disk {name}" in listed for name in names):
            yield space
        sync_s = _sync_s(process.data)
    except OSError as error:
        if error.errno != errno.ENOSPC or usage.free:  # else it was said
            yield Finding(
                about, WRONG, f"cannot be used: {error.strerror}", _REMEDIES.get(error.errno or 0, _LOOK)
            )  # fmt: skip
        return
    if process.kind != WORKER:
        yield judged(
            "its time to sync",
            f"{sync_s * 1000:.1f} ms",
            wrong=sync_s > SYNC_WRONG_S,
            note=sync_s > SYNC_SLOW_S,
            remedy="every write waits for fsync: put --data on a local disk, preferably an SSD",
        )


def _sync_s(folder: Path) -> float:
    """How long the disk takes to keep a page for good, usually."""
    taken = []
    with tempfile.TemporaryFile(dir=folder) as file:
        for _ in range(SYNCS):
            file.write(os.urandom(4096))
            file.flush()
            begun = time.perf_counter()
            sync_fully(file.fileno())
            taken.append(time.perf_counter() - begun)
    return median(taken)


def _certificate(process: Process) -> Iterator[Finding]:
    credentials = process.data / CREDENTIALS
    if not os.access(credentials, os.X_OK) or not (held := Credentials(credentials)).exist:
        return
    valid, now = validity(held.certificate), datetime.datetime.now(datetime.UTC)
    yield judged(
        f"certificate of the {process.kind}",
        f"until {valid[1]:%Y-%m-%d %H:%M} UTC",
        wrong=now >= valid[1],
        note=ends_soon(valid, now=now),
        remedy=(
            "it renews automatically while the masters are reachable; once it expires, you "
            "need a new --token"
        )
        if held.own_files is None
        else f"renew it with its issuer: {held.own_files.certificate}",
    )


def _engines(workers: list[Process], chosen: str) -> Iterator[Finding]:
    """Contact only engines that were named, or in which a worker has run a job."""
    from titan.exec.isolation.container import find_engine

    used = [
        one.engine for one in workers if one.engine or os.access(one.data / "containers", os.F_OK)
    ]
    for command in dict.fromkeys([chosen] if chosen else used):
        engine, _ = find_engine(command)
        if engine and (why := _silent(engine)):
            yield Finding(
                "container engine", WRONG, why,
                "container jobs fail here: start the engine, or select another with "
                "--container-engine",
            )  # fmt: skip


def _for_jobs(engine: str) -> Iterator[Finding]:
    from titan.exec.config import WorkerConfig
    from titan.exec.isolation.detect import report

    with tempfile.TemporaryDirectory() as folder:
        config = WorkerConfig(
            masters=("127.0.0.1:9090",), data_dir=Path(folder), container_engine=engine
        )
        rows = report(config)
    for name, available, how in rows:
        is_there = available == "yes"
        yield Finding(
            f"for jobs: {name}",
            OK if is_there else NOTE,
            how or "there",
            ""
            if is_there
            else "jobs that require it run on other workers or wait: docs/workflows/containers.md",
        )


def _silent(engine: Sequence[str]) -> str:
    """Why an engine that is installed starts nothing; "" when it answers."""
    asked = " ".join((*engine, "ps"))
    words = [*engine, "ps", "--quiet"]
    try:
        done = subprocess.run(
            words, capture_output=True, text=True, timeout=ENGINE_TIMEOUT_S, check=False
        )
    except subprocess.TimeoutExpired:
        return f"{asked} timed out after {ENGINE_TIMEOUT_S:.0f} s"
    except OSError as error:
        return f"{asked}: {error.strerror}"
    said = done.stderr.strip().splitlines()
    return (
        f"{asked}: {said[-1] if said else f'exit code {done.returncode}'}"
        if done.returncode
        else ""
    )
