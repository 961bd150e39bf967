"""System calls that some builds of Python lack, each with a fallback.

Portable builds, such as conda-forge's and uv's, are compiled against an old C library, so their `os` module
omits calls that the machine has. No other module may use those calls (`tests/exec/test_system_calls.py`).
The warden imports this module, so its imports must stay small.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Mapping, Sequence

_MFD_CLOEXEC = 1
_SYS_PIDFD_OPEN = 434  # the same number on all common architectures
_SHARED_MEMORY = "/dev/shm"  # noqa: S108 - the file gets no name there


def memory_file(name: str) -> int:
    """Open a new file that has no path and is never on a disk. `name` only shows in `/proc`."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    try:
        return _call_libc("memfd_create", name.encode(), _MFD_CLOEXEC)
    except AttributeError:  # glibc before 2.27
        return os.open(_SHARED_MEMORY, os.O_TMPFILE | os.O_RDWR | os.O_EXCL, 0o600)


def open_process(pid: int) -> int:
    """Open a descriptor that becomes readable when the process ends."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _call_libc("syscall", _SYS_PIDFD_OPEN, pid, 0)


def _call_libc(function: str, *arguments: int | bytes) -> int:
    import ctypes

    result: int = getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def spawn_session(
    argv: Sequence[bytes],
    *,
    env: Mapping[bytes, bytes],
    fds: Sequence[int],
    prepare: Callable[[], None] | None = None,
) -> int:
    """Start a program in a new session with default signal handling, and return its process ID.

    `fds` become its descriptors 0, 1 and so on. `prepare` runs in the new process, just before the program.
    The caller must have only one thread. Raises `OSError` or `ValueError` if the program does not start.
    """
    if prepare is None:
        try:  # This is faster than a fork, because it shares memory until the exec.
            return os.posix_spawn(
                argv[0],
                list(argv),
                env,
                file_actions=[(os.POSIX_SPAWN_DUP2, fd, number) for number, fd in enumerate(fds)],
                setsid=True,
                setsigmask=(),
                setsigdef=_ignorable_signals(),
            )
        except NotImplementedError:
            pass  # This build lacks `setsid`, and says so before it makes any system call.
    return _fork_session(argv, env=env, fds=fds, prepare=prepare)


def _ignorable_signals() -> tuple[int, ...]:
    """Return the signals that Python, `nohup` or a shell's `&` may have set to be ignored."""
    return (
        signal.SIGPIPE, signal.SIGXFSZ, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, signal.SIGHUP,
    )  # fmt: skip


def _fork_session(
    argv: Sequence[bytes],
    *,
    env: Mapping[bytes, bytes],
    fds: Sequence[int],
    prepare: Callable[[], None] | None,
) -> int:
    import fcntl

    error_reader, error_writer = os.pipe()
    with open(error_reader, "rb", buffering=0) as errors:
        try:
            pid = os.fork()
        except OSError:
            os.close(error_writer)
            raise
        if pid == 0:
            try:
                os.setsid()
                # Move the descriptors out of the way first, so that none is overwritten.
                error_writer, *moved = (
                    fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, len(fds)) for fd in (error_writer, *fds)
                )
                for number, fd in enumerate(moved):
                    os.dup2(fd, number)
                for signum in _ignorable_signals():
                    signal.signal(signum, signal.SIG_DFL)
                signal.pthread_sigmask(signal.SIG_SETMASK, ())
                if prepare is not None:
                    prepare()
                os.execve(argv[0], list(argv), env)  # noqa: S606 - no shell is wanted
            except OSError as error:
                os.write(error_writer, b"%d" % (error.errno or 0))
            except ValueError as error:
                os.write(error_writer, b"0 " + str(error).encode())
            finally:
                os._exit(126)
        os.close(error_writer)
        report = errors.read()  # The exec closes the pipe.
    if not report:
        return pid
    os.waitpid(pid, 0)
    errno, _, text = report.partition(b" ")
    raise OSError(int(errno), text.decode() or os.strerror(int(errno)))
