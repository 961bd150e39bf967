"""Keepers: a subreaper of its own for each job of which no process may survive.

A daemon leaves its session, loses its parent and may overwrite its environment, as Redis, PostgreSQL and
nginx do. Among the warden's children nothing then tells whose it is; below a keeper, its descent does.
A keeper is a fork of the warden. It exits when it has no child left, with the main process's exit code,
and kills them all when it is told to or the warden dies. Part of the warden, so it imports little.
"""

from __future__ import annotations

import marshal
import os
import signal
from collections.abc import Callable

from titan.exec.warden import procfs
from titan.exec.warden.signals import become_subreaper, kill, signal_at_parents_death

# Unlike TERM or HUP, nobody sends it to a whole tree. A system without it has no keepers.
_END: int = getattr(signal, "SIGRTMIN", 0)
_KILL_PAUSE_S = 0.05
_KEY_BYTES = 8
_READ_BYTES = 512 * _KEY_BYTES


class Keepers:
    """Starts them, and hears from them."""

    def __init__(self, *, null_fd: int) -> None:
        self._null = null_fd
        self.news, self._news_entrance = os.pipe()  # readable when `take_outlived` has any

    def start(self, key: int, spawn: Callable[[], int]) -> tuple[int, int]:
        """The ids of a new keeper and of the process that it has spawned. Raises `OSError`."""
        warden = os.getpid()
        told, tell = os.pipe()
        with open(told, "rb") as pipe:
            try:
                if (keeper := os.fork()) == 0:
                    code = 126
                    try:
                        code = self._keep(key, spawn, tell=tell, warden=warden)
                    finally:
                        os._exit(code)
            finally:
                os.close(tell)
            said = pipe.read()
        main, errno, text = marshal.loads(said) if said else (0, 0, "its keeper died")  # noqa: S302
        if not main:
            os.waitpid(keeper, 0)
            raise OSError(errno, text)
        return keeper, main

    def take_outlived(self) -> list[int]:
        """The keys of jobs whose main process has ended before others."""
        data = os.read(self.news, _READ_BYTES)
        keys = (data[at : at + _KEY_BYTES] for at in range(0, len(data), _KEY_BYTES))
        return [int.from_bytes(one, "big", signed=True) for one in keys]

    def _keep(self, key: int, spawn: Callable[[], int], *, tell: int, warden: int) -> int:
        signal.set_wakeup_fd(-1)
        os.setsid()
        try:
            become_subreaper()
            main = spawn()
        except (OSError, ValueError) as error:
            text = getattr(error, "strerror", None) or str(error)
            os.write(tell, marshal.dumps((0, getattr(error, "errno", None) or 0, text)))
            return 126
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        signal_at_parents_death(_END)
        is_orphan = os.getppid() != warden
        if not is_orphan:
            os.write(tell, marshal.dumps((main, 0, "")))
        # Others wait for the warden's sockets and pipes to close.
        os.chdir("/")
        for fd in range(3):
            os.dup2(self._null, fd)
        os.closerange(3, self._news_entrance)
        os.closerange(self._news_entrance + 1, os.sysconf("SC_OPEN_MAX"))
        return self._reap(key, main, is_ending=is_orphan)

    def _reap(self, key: int, main: int, *, is_ending: bool) -> int:
        code, is_told = None, False
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return code or 0
            if pid == main and code is None:
                code = os.waitstatus_to_exitcode(status)
                code = code if code >= 0 else 128 - code
            if pid:
                continue
            if is_ending:
                for one in procfs.descendants(os.getpid()):
                    kill(one, signal.SIGKILL)
                signal.sigtimedwait({signal.SIGCHLD}, _KILL_PAUSE_S)
                continue
            if code is not None and not is_told:
                is_told = True
                try:
                    os.write(self._news_entrance, key.to_bytes(_KEY_BYTES, "big", signed=True))
                except BrokenPipeError:
                    is_ending = True
                    continue
            is_ending = signal.sigwait({signal.SIGCHLD, _END}) == _END


def end(keeper: int) -> None:
    """Have it kill everything below it."""
    kill(keeper, _END)
