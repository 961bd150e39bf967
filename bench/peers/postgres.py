"""Runs a PostgreSQL server on loopback. With its defaults, every commit is synced to disk."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator

from bench import program

START_TIMEOUT_S = 60


@contextlib.contextmanager
def server() -> Iterator[str]:
    """Yield the URL of a new database."""
    if shutil.which("postgres") is None:
        raise SystemExit("there is no postgres on the PATH; install postgresql from conda-forge")
    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL refuses to run as root.
    address = "-h", "127.0.0.1", "-p", str(*program.free_ports(1))
    with tempfile.TemporaryDirectory(prefix="postgres-") as folder:
        if user:
            shutil.chown(folder, user)
        create = ["initdb", "--no-sync", "--auth=trust", "--username=postgres", "-EUTF8", folder]
        subprocess.run(create, user=user, cwd=folder, stdout=subprocess.DEVNULL, check=True)
        serve = ["postgres", "-D", folder, "-k", "", *address]
        with subprocess.Popen(serve, user=user, cwd=folder) as process:
            try:
                deadline_s, probe = time.monotonic() + START_TIMEOUT_S, ["pg_isready", "-q"]
                while subprocess.call([*probe, "--username=postgres", *address]):
                    if process.poll() is not None or time.monotonic() > deadline_s:
                        raise SystemExit("PostgreSQL did not start")
                    time.sleep(0.05)
                yield f"postgresql://postgres@127.0.0.1:{address[-1]}/postgres"
            finally:
                process.send_signal(signal.SIGINT)  # SIGTERM would wait for the clients.


def version() -> str:
    """Return the server's version."""
    ask = ["postgres", "--version"]
    return subprocess.check_output(ask, text=True).split()[2]
