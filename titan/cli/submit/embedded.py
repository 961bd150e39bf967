"""A cluster of one master and one worker for one run, where none is reachable."""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import os
import shutil
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from titan.cli import output


@contextmanager
def embedded(*, says: bool = True) -> Iterator[tuple[str, ...]]:
    """One master and one worker for one run; their data goes when it ends."""
    from titan.cli.local import LocalCluster, quiet_ports
    from titan.cli.servers.process import require_linux
    from titan.cli.servers.up import wait_ready

    require_linux("no cluster is reachable, and the embedded cluster")
    if says:
        output.say("no cluster is reachable: starting an embedded one for this run", err=True)
    data = Path(tempfile.mkdtemp(prefix="titan-run-"))
    cluster = LocalCluster(data, masters=1, workers=1, slots=embedded_slots(), ports=quiet_ports(1))
    cluster.masters = [one.with_options("--temporary") for one in cluster.masters]
    if threading.active_count() == 1:
        _load("titan.wire.messages", "psutil")  # once for all three processes
        for member in cluster.members:
            member.is_forked = True
    try:
        cluster.start()
        # While they start, which takes the master longest. The last two are for `stop`.
        _load(
            "titan.sdk.async_client",
            "titan.exec.handover.inheritance",
            "titan.master.providers.local",
        )
        asyncio.run(wait_ready(cluster, stop=asyncio.Event()))
        yield cluster.addresses
    finally:
        cluster.stop()
        shutil.rmtree(data, ignore_errors=True)


def _load(*modules: str) -> None:
    for name in modules:
        importlib.import_module(name)


def embedded_slots() -> int:
    """As many jobs at once as there are CPUs, and at least two."""
    return max(2, os.cpu_count() or 2)


if (
    __name__ == "__main__"
):  # for the SDK: prints the address, and stops when its input goes on or ends
    with embedded(says=False) as masters:
        with contextlib.suppress(BrokenPipeError):  # the program has ended meanwhile
            os.write(1, f"{','.join(masters)}\n".encode())
        sys.stdin.readline()
