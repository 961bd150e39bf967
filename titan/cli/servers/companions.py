"""The processes beside a node in the foreground: its worker, and the login of whoever started it."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Final

from titan.cli import output
from titan.cli.local import Member
from titan.cli.servers import own_master
from titan.cli.servers.founders import WORKERS_OF_ROOT
from titan.cli.servers.process import Stop
from titan.cli.servers.up import WATCH_EVERY_S, Restarts
from titan.errors import UserError
from titan.files.data_folders import NODE_WORKER

_FOR_GOOD: Final = (UserError.exit_code, os.EX_CONFIG)  # as in the worker's systemd unit
_STOP_S: Final = 45.0  # longer than a worker drains


@contextlib.asynccontextmanager
async def logging_in(data: Path, *, peers: Sequence[str]) -> AsyncIterator[None]:
    """Log the starter in as soon as the master has joined."""
    command = own_master.login_command(data, peers=peers)
    login = subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True)  # noqa: ASYNC220
    try:
        yield
    finally:
        login.kill()
        login.wait()


async def run_worker(
    data: Path, *, peers: Sequence[str], options: Sequence[str], stop: Stop
) -> None:
    """Keep the node's worker running until `stop`, and then pass that signal on to it."""
    while (identity := own_master.identity_in(data)) is None:
        if stop.is_set():
            return
        await asyncio.sleep(WATCH_EVERY_S)
    if not (folder := data / NODE_WORKER).is_dir():
        return
    worker_data = WORKERS_OF_ROOT / identity.member_id if os.geteuid() == 0 else folder
    log = data / f"{NODE_WORKER}.log"
    arguments = ["worker", "--beside", str(data), "--masters", ",".join(peers), *options]
    arguments += ["--data", str(worker_data), "--log-file", str(log)]
    worker = Member("the worker", arguments, log=log, env={"TITAN_TOKEN": ""})
    restarts = Restarts(now_s=time.monotonic())
    worker.start()
    whose = (
        f" of admins (for everybody's, start it as root with --data {data})" if os.geteuid() else ""
    )
    output.say(f"this node also runs jobs{whose}, in {worker_data}; its worker logs to {log}")
    try:
        while not stop.is_set():
            if worker.exit_code in _FOR_GOOD:
                output.say(f"this node runs no jobs:\n{worker.last_words(lines=2)}", err=True)
                return
            if told := restarts.look(worker, now_s=time.monotonic()):
                output.say(f"{worker.name} {told}; log: {log}", err=True)
            await asyncio.sleep(WATCH_EVERY_S)
    finally:
        worker.send(signal.Signals(stop.number or signal.SIGINT))
        if not await asyncio.to_thread(worker.wait, time.monotonic() + _STOP_S):
            worker.kill()
