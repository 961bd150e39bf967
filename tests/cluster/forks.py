"""`titan` processes that are forked from a server which has already imported Titan.

Importing is most of what a master, a worker or a command costs in a test. A fork is a process like
any other, with its own arguments, environment, folder, session and exit code. Only its parent and
its entry in `/proc/PID/cmdline` are the server's.
"""

from __future__ import annotations

import asyncio
import atexit
import functools
import gc
import importlib
import json
import os
import resource
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO

MAIN = "titan.cli.main"
READ_AT_STARTUP = ("PYTHON", "LANG", "LC_", "LD_", "SSL", "TZ", "TITAN_TEST_NO_FAST_PATHS")
REQUEST_BYTES_MAX = 1 << 20


def _startup_conditions(env: Mapping[str, str]) -> object:
    """What a fork cannot change any more."""
    variables = {name: value for name, value in env.items() if name.startswith(READ_AT_STARTUP)}
    return variables, resource.getrlimit(resource.RLIMIT_NOFILE)


_USUAL_ENV = dict(os.environ)
_USUAL_CONDITIONS = _startup_conditions(_USUAL_ENV)


class Fork:
    """The part of `subprocess.Popen` that tests use. The server reports through the pipe `news`."""

    def __init__(self, news: int) -> None:
        self._news = news
        self._reading = threading.Lock()
        self.returncode: int | None = None
        self.pid = self._read()

    def poll(self) -> int | None:
        with self._reading:
            if self.returncode is None and _is_readable(self._news, 0):
                self.returncode = self._read()
                os.close(self._news)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        with self._reading:  # another thread may close the pipe meanwhile
            news = os.dup(self._news) if self.returncode is None else None
        if news is not None:
            _is_readable(news, timeout)
            os.close(news)
        if (code := self.poll()) is None:
            raise subprocess.TimeoutExpired(MAIN, timeout or 0)
        return code

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            try:
                os.kill(self.pid, number)
            except ProcessLookupError:  # the report of its end is on its way
                self.wait()

    def _read(self) -> int:
        data = os.read(self._news, 4)
        assert data, "the fork server has ended"
        return int.from_bytes(data, signed=True)


def _is_readable(fd: int, timeout_s: float | None) -> bool:
    poller = select.poll()
    poller.register(fd, select.POLLIN)
    return bool(poller.poll(None if timeout_s is None else timeout_s * 1000))


@functools.cache
def _server(number: int) -> socket.socket:
    """Where this server takes requests. It ends with this process."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-P", __file__, str(theirs.fileno())],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            pass_fds=[theirs.fileno()],
            start_new_session=True,
            env=_USUAL_ENV,
        )
    atexit.register(process.wait)
    atexit.register(ours.close)
    return ours


def spawn(
    arguments: Sequence[str],
    *,
    stdout: IO[bytes],
    stderr: IO[bytes],
    env: Mapping[str, str],
    cwd: Path | None = None,
    name: str = "",
    dies_with_tests: bool = False,
) -> Fork | subprocess.Popen[bytes]:
    """Start `titan` in a session of its own: as a fork, unless `env` asks for another Python or Titan.

    Forks of one server share its hash seed, which would hide masters that diverge by the order of
    a set. So the digit at the end of a master's `name` chooses one of three servers.
    """
    words = list(map(os.fspath, arguments))
    if _startup_conditions(env) != _USUAL_CONDITIONS:
        lifeline = ["--die-with-parent", str(os.getpid())] if dies_with_tests else []
        return subprocess.Popen(
            [sys.executable, "-m", MAIN, *words, *lifeline],
            stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr,
            env=env, cwd=cwd, start_new_session=True,
        )  # fmt: skip
    is_numbered_master = words[:1] == ["node"] and name[-1:].isdigit()
    server = _server(int(name[-1]) % 3 if is_numbered_master else 1)
    request = [words, dict(env), str(Path.cwd() / (cwd or "")), dies_with_tests]
    news, theirs = os.pipe()
    try:
        fds = [theirs, stdout.fileno(), stderr.fileno()]
        socket.send_fds(server, [json.dumps(request).encode()], fds)
    finally:
        os.close(theirs)
    return Fork(news)


class Process:
    """The part of `asyncio.subprocess.Process` that tests use, for what `spawn` returns."""

    def __init__(self, spawned: Fork | subprocess.Popen[bytes]) -> None:
        self.pid = spawned.pid
        self.send_signal = spawned.send_signal
        self.terminate = functools.partial(spawned.send_signal, signal.SIGTERM)
        self.kill = functools.partial(spawned.send_signal, signal.SIGKILL)
        self._poll = spawned.poll

    @property
    def returncode(self) -> int | None:
        return self._poll()

    async def wait(self) -> int:
        while (code := self._poll()) is None:
            await asyncio.sleep(0.005)
        return code


# --- the server -----------------------------------------------------------------------------------


def _serve(requests: socket.socket) -> list[str] | None:
    """Fork until the tests end. In a fork, returns its arguments."""
    running: dict[int, tuple[int, int]] = {}  # by pidfd: the pid, and where to report its end
    while True:
        for ready in select.select([requests, *running], [], [])[0]:
            if ready is not requests:
                pid, news = running.pop(ready)
                _report(news, os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
                os.close(news)
                os.close(ready)
                continue
            request, fds, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 3)
            if not request:
                return None
            news, stdout, stderr = fds
            server = os.getpid()
            if not (pid := os.fork()):
                os.dup2(stdout, 1)
                os.dup2(stderr, 2)
                requests.close()
                for fd in (*fds, *running, *(other for _, other in running.values())):
                    os.close(fd)
                words, env, cwd, dies_with_tests = json.loads(request)
                _settle(env, cwd)
                return [*words, "--die-with-parent", str(server)] if dies_with_tests else words
            os.close(stdout)
            os.close(stderr)
            running[os.pidfd_open(pid)] = pid, news
            _report(news, pid)


def _report(news: int, number: int) -> None:
    try:
        os.write(news, number.to_bytes(4, signed=True))
    except BrokenPipeError:  # the tests have ended
        sys.exit()


def _settle(env: dict[str, str], cwd: str) -> None:
    """Become what `python -m` would have started."""
    from titan.sdk.transport import retry
    from titan.security.login import home

    os.setsid()
    os.chdir(cwd)
    sys.path.insert(0, cwd)
    os.environ.clear()
    os.environ.update(env)
    tempfile.tempdir = None
    retry._SIGNED_IN = home().parent  # the one thing that Titan reads from there on import


def _leave(code: int) -> None:
    """End as the interpreter does, but without freeing every module, which would copy its pages."""
    threading._shutdown()
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        stream.flush()
    os._exit(code)


def _preload() -> None:
    """Import all commands, and do what each master does once at its start."""
    import pkgutil

    import uvloop  # noqa: F401
    from aiohttp import web

    import titan.cli
    import titan.exec.app
    import titan.master.app
    import titan.sdk.async_client
    from tests.sim.runner import resolve_types
    from titan.master.http.server import ENDPOINTS, _any_name

    for module in pkgutil.walk_packages(titan.cli.__path__, "titan.cli."):
        importlib.import_module(module.name)
    resolve_types()
    for endpoint in ENDPOINTS:  # `re` keeps the compiled patterns
        web.UrlDispatcher().add_resource(_any_name(endpoint.path))


def _main() -> None:
    gc.disable()
    sys.path.append(str(Path(__file__).parents[2]))
    _preload()
    sys.path.pop()
    from titan.cli import main

    gc.freeze()  # or the collector of each fork would copy every page
    gc.enable()
    arguments = _serve(socket.socket(fileno=int(sys.argv[1])))
    if arguments is not None:
        sys.argv = [main.__file__, *arguments]
        try:
            main.main()
        except SystemExit as leaving:
            _leave(leaving.code)


if __name__ == "__main__":
    _main()
