"""`titan up --detach` and `titan down`: how a local cluster leaves its terminal, and is stopped later.

A running `titan up` holds a lock in its data directory. `titan down` leaves a request beside that lock, and
`titan up` then stops its own processes. No process ID is stored, because the system reuses them.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

import click

from titan.cli import output
from titan.cli.local import module_command
from titan.cli.options import json_option
from titan.common.polling import Poll
from titan.errors import Fatal, UserError
from titan.limits import LOCAL_STOP_TIMEOUT_S

DEFAULT_DATA: Final = ".titan"
_LOCK: Final = "up.lock"  # has a digest of the options once the cluster is ready
_STOP: Final = "up.stop"
_LOG: Final = "up.log"
_POLL_S: Final = 0.1


@click.command()
@click.option("--data", default=DEFAULT_DATA, show_default=True, metavar="DIR",
              help="Data directory of the cluster.",
              type=click.Path(file_okay=False, path_type=Path))  # fmt: skip
@json_option()
def down(*, data: Path) -> None:
    """Stop a local cluster and keep its data.

    Stops the masters, workers and jobs of the `titan up` that uses this data directory, and waits
    until they have ended. The next `titan up` resumes the cluster.

    \b
    Examples:
      titan down
      titan down --data ./cluster
    """
    home = data.resolve()
    if not (home / _LOCK).exists():
        raise UserError(
            f"found no cluster to stop in {home}",
            hint="run this in the same folder as `titan up`, or with the same --data",
        )
    if was_running := is_running(home):
        asyncio.run(_stop(home))
    state = "has stopped" if was_running else "is not running"
    output.report(
        f"the cluster {state}; its data stays in {home}", data=str(home), was_running=was_running
    )


async def _stop(home: Path) -> None:
    poll = Poll(_POLL_S, timeout_s=LOCAL_STOP_TIMEOUT_S)
    while is_running(home):
        (home / _STOP).touch()  # each time, because a `titan up` that is just starting deletes it
        if not await poll.again():
            raise Fatal(
                f"the cluster has not stopped after {LOCAL_STOP_TIMEOUT_S:.0f} s",
                hint=f"resume `titan up` if it is suspended, or see the logs in {home}",
            )
    (home / _STOP).unlink(missing_ok=True)


def is_running(home: Path) -> bool:
    """Tell whether a `titan up` holds this data directory."""
    try:
        with (home / _LOCK).open("rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except (FileNotFoundError, NotADirectoryError):
        pass
    return False


def is_ready_with(home: Path, options: str) -> bool:
    """Tell whether the running cluster has finished starting, and has these options."""
    return (home / _LOCK).read_text() == options


def already_running(home: Path) -> UserError:
    return UserError(
        f"the cluster in {home} is already running",
        hint="to restart it or change its options, stop it first with `titan down`",
    )


class Supervisor:
    """Holds a data directory for `titan up` until the process ends. Raises `UserError` if another does."""

    def __init__(self, home: Path, *, to_starter: int | None) -> None:
        self._home = home
        self._to_starter = to_starter  # a pipe, while `titan up --detach` waits
        if to_starter is not None:
            os.set_inheritable(to_starter, False)
            _close_inherited_files()
        try:
            home.mkdir(parents=True, exist_ok=True)
            self._lock = os.open(home / _LOCK, os.O_RDWR | os.O_CREAT, 0o600)
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise already_running(home) from None
        except OSError as error:
            raise UserError(f"cannot write to {home}: {error.strerror}") from None
        os.ftruncate(self._lock, 0)
        (home / _STOP).unlink(missing_ok=True)

    def note_ready(self, options: str) -> None:
        """Record the cluster's options, and let `titan up --detach` return."""
        os.write(self._lock, options.encode())
        if self._to_starter is None:
            return
        sys.stdout.flush()
        with Path(os.devnull).open("rb") as nothing, (self._home / _LOG).open("wb") as log:
            for fd, file in enumerate((nothing, log, log)):
                os.dup2(file.fileno(), fd)
        release(self._to_starter)

    async def await_request(self, stop: Callable[[], None]) -> None:
        """Call `stop` when `titan down` asks for it."""
        await Poll(2 * _POLL_S, timeout_s=None).until(lambda: os.path.lexists(self._home / _STOP))
        stop()


def detach() -> int:
    """Repeat this command in a new session, and return its exit code once it is ready or has failed.

    Until then, it writes to the same terminal. It is a new program, because a fork is unsafe on macOS.
    """
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    reading, writing = os.pipe()
    os.set_inheritable(writing, True)
    argv = [*module_command("titan.cli.main"), *sys.argv[1:], "--ready-fd", str(writing)]
    child = subprocess.Popen(argv, start_new_session=True, close_fds=False)  # for --env-file <(…)
    os.close(writing)
    try:
        if os.read(reading, 1):
            child.returncode = 0  # It outlives this process, so Popen must not warn about it.
            return 0
    except KeyboardInterrupt:
        child.terminate()
        child.wait()
        raise
    code = child.wait()
    if code <= 0:
        raise Fatal("the cluster was stopped before it was ready")
    return code


def release(to_starter: int) -> None:
    """Let the `titan up --detach` that waits at this pipe succeed."""
    sys.stdout.flush()
    with contextlib.suppress(BrokenPipeError):
        os.write(to_starter, b"\n")
    os.close(to_starter)


def _close_inherited_files() -> None:
    """Whoever passed a pipe or a lock to the command would otherwise wait for the cluster's end."""
    for fd in map(int, os.listdir("/dev/fd") if Path("/dev/fd").is_dir() else ()):  # noqa: PTH208
        with contextlib.suppress(OSError):
            if fd > 2 and os.get_inheritable(fd):
                os.close(fd)
