"""Runs a `setup` and reports every path that it or its children use: `python -c SOURCE REPORT COMMAND…`.

A seccomp filter stops the command only at system calls that take a path, and this process reads them with
ptrace, as `strace --seccomp-bpf` does. Unlike a seccomp notification, such a stop is not interrupted by a
signal. It imports only the standard library: the job's user may have no
access to Titan. `setup_traces.py` reads the report.
"""

# ruff: noqa: PTH115, PTH116, PTH118 - speed
from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import signal
import stat
import struct
import sys
from typing import Final, NoReturn

# The report is a series of these marks, each with its text and a null byte.
READ: Final = b"r"
LISTED: Final = b"l"
WRITTEN: Final = b"w"
MOVED: Final = b"m"  # the target of a rename, with all that is in it
BLIND: Final = b"?"  # followed by the reason why the report is incomplete
STOPPED: Final = b"!"  # followed by what the command cannot do while it is traced

_OPEN, _OPEN_HOW, _EXEC, _CONNECT, _MOUNT, _TRACE = b"o", b"h", b"x", b"c", b"n", b"t"
_CWD: Final = -1
_Path = tuple[bytes, int, int]  # the use, and which arguments are the directory and the path
_IN_CWD: Final = ((WRITTEN, _CWD, 0),)
_AT: Final = ((WRITTEN, 0, 1),)
# Numbers on x86-64, numbers on ARM64, and the paths.
_CALLS: Final[tuple[tuple[tuple[int, ...], tuple[int, ...], tuple[_Path, ...]], ...]] = (
    ((2,), (), ((_OPEN, _CWD, 0),)),
    ((257,), (56,), ((_OPEN, 0, 1),)),
    ((437,), (437,), ((_OPEN_HOW, 0, 1),)),
    ((4, 6, 21, 80, 89), (49,), ((READ, _CWD, 0),)),  # stat, lstat, access, chdir, readlink
    ((262, 267, 269, 332, 439), (48, 78, 79, 291, 439), ((READ, 0, 1),)),  # their *at forms
    ((78, 217), (61,), ((LISTED, 0, _CWD),)),
    ((59,), (221,), ((_EXEC, _CWD, 0),)),
    ((322,), (281,), ((_EXEC, 0, 1),)),
    # truncate, mkdir, rmdir, creat, unlink, chmod, mknod, and their *at forms
    ((76, 83, 84, 85, 87, 90, 133), (45,), _IN_CWD),
    ((258, 259, 263, 268, 452), (33, 34, 35, 53, 452), _AT),
    ((82,), (), (*_IN_CWD, (MOVED, _CWD, 1))),
    ((264, 316), (38, 276), (*_AT, (MOVED, 2, 3))),
    ((86,), (), ((READ, _CWD, 0), (WRITTEN, _CWD, 1))),  # link
    ((265,), (37,), ((READ, 0, 1), (WRITTEN, 2, 3))),
    ((88,), (), ((WRITTEN, _CWD, 1),)),  # symlink
    ((266,), (36,), ((WRITTEN, 1, 2),)),
    ((42,), (203,), ((_CONNECT, _CWD, 1),)),
    ((155, 161, 165, 308, 429), (40, 41, 51, 268, 429), ((_MOUNT, _CWD, _CWD),)),
    ((101,), (117,), ((_TRACE, _CWD, _CWD),)),
)
_MACHINES: Final = {"x86_64": (0xC000003E, 0), "aarch64": (0xC00000B7, 1)}
_IO_URING_SETUP: Final = 425
_CONT, _SEIZE, _LISTEN, _GET_SYSCALL_INFO = 7, 0x4206, 0x4208, 0x420E
_OPTIONS: Final = 0x2 | 0x4 | 0x8 | 0x10 | 0x80 | 0x10_0000  # children, exec, seccomp, kill at exit
_EVENT_SECCOMP, _EVENT_STOP, _WAIT_ALL = 7, 128, 0x4000_0000
_INFO: Final = struct.Struct("=B3xI16xQ6Q")  # kind, architecture, number, arguments
_WRITES: Final = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC
_AT_FDCWD, _AF_UNIX, _PATH_BYTES_MAX = -100, b"\1\0", 4096
_NAME_SERVICES: Final = (
    b"/nscd/",
    b"/systemd/resolve/",
    b"/systemd/userdb/",
    b"/sss/",
    b"/dev/log",
)


class _Stop(Exception):
    """The command needs something that tracing prevents."""


class _Tracer:
    def __init__(self) -> None:
        self.found: set[bytes] = set()
        self._libc = ctypes.CDLL(None, use_errno=True)
        self._libc.ptrace.argtypes = (ctypes.c_long, ctypes.c_long, *[ctypes.c_void_p] * 2)
        self._libc.prctl.argtypes = (ctypes.c_int, *[ctypes.c_ulong] * 4)
        self._machine, column = _MACHINES.get(os.uname().machine, (0, 0))
        self._calls = {n: row[2] for row in _CALLS for n in (row[1] if column else row[0])}
        self._info = ctypes.create_string_buffer(128)

    def start(self, argv: list[str]) -> int:
        """The command's process. It runs also if it cannot be traced."""
        wait, go = os.pipe()
        told, tell = os.pipe()
        if not (pid := os.fork()):
            os.close(go)
            env = _given_variables()
            if os.read(wait, 1) and self._filter():
                os.write(tell, b"1")
            os.close(tell)
            _become(argv, env)
        os.close(tell)
        if self._machine and not self._libc.ptrace(_SEIZE, pid, None, _OPTIONS):
            os.write(go, b"1")
        os.close(go)
        if not os.read(told, 1):
            self.found.add(BLIND + b"this worker cannot trace it with ptrace and seccomp")
        return pid

    def _filter(self) -> bool:
        load, equals, give, trace, allow = 0x20, 0x15, 0x06, 0x7FF0_0000, 0x7FFF_0000
        steps = [(load, 0, 0, 4), (equals, 1, 0, self._machine), (give, 0, 0, trace)]
        # Programs fall back from io_uring, whose operations no filter sees, to system calls.
        steps += [(load, 0, 0, 0), (equals, 0, 1, _IO_URING_SETUP)]
        steps += [(give, 0, 0, 0x5_0000 | errno.ENOSYS)]
        for number in self._calls:
            steps += [(equals, 0, 1, number), (give, 0, 0, trace)]
        steps.append((give, 0, 0, allow))
        code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *one) for one in steps))
        program = ctypes.create_string_buffer(struct.pack("HP", len(steps), ctypes.addressof(code)))
        no_new_privileges, set_seccomp = 38, 22
        self._libc.prctl(no_new_privileges, 1, 0, 0, 0)
        return not self._libc.prctl(set_seccomp, 2, ctypes.addressof(program), 0, 0)

    def follow(self, main: int) -> int:
        """Until the command ends; its exit code. Raises `_Stop`."""
        while True:
            pid, status = os.waitpid(-1, _WAIT_ALL)
            if not os.WIFSTOPPED(status):
                if pid == main:
                    code = os.waitstatus_to_exitcode(status)
                    return code if code >= 0 else 128 - code
                continue
            event, signum = status >> 16, os.WSTOPSIG(status)
            if event == _EVENT_SECCOMP:
                self._note_call(pid)
            is_suspended = event == _EVENT_STOP and signum != signal.SIGTRAP
            self._libc.ptrace(_LISTEN if is_suspended else _CONT, pid, None, 0 if event else signum)

    def _note_call(self, pid: int) -> None:
        if self._libc.ptrace(_GET_SYSCALL_INFO, pid, len(self._info), self._info) < 0:
            if ctypes.get_errno() != errno.ESRCH:
                raise _Stop(b"tracing needs Linux 5.3")
            return
        _, machine, number, *args = _INFO.unpack_from(self._info)
        if machine != self._machine:
            raise _Stop(b"it runs a program for another processor")
        try:
            for use, folder, path in self._calls.get(number, ()):
                self._note(pid, use, args, folder, path)
        except PermissionError:
            self.found.add(BLIND + b"it ran a program that cannot be traced")
        except (OSError, OverflowError):
            pass  # the process was killed, or the call fails for its arguments too

    def _note(self, pid: int, use: bytes, args: list[int], folder_at: int, path_at: int) -> None:
        if use == _TRACE:
            raise _Stop(b"it traces programs itself")
        if use == _MOUNT:
            self.found.add(BLIND + b"it mounted a file system")
            return
        data = b"" if path_at == _CWD else _memory(pid, args[path_at], _PATH_BYTES_MAX)
        if use == _CONNECT:
            self._note_server(data[: args[2]])
            return
        path = data.partition(b"\0")[0]
        if not path and use == READ:
            return  # the status of a file that is already open
        if not path.startswith(b"/"):
            fd = _AT_FDCWD if folder_at == _CWD else ctypes.c_int(args[folder_at]).value
            link = b"/proc/%d/cwd" % pid if fd == _AT_FDCWD else b"/proc/%d/fd/%d" % (pid, fd)
            path = os.path.join(os.readlink(link), path) if path else os.readlink(link)
        if use == _OPEN:
            use = WRITTEN if args[path_at + 1] & _WRITES else READ
        elif use == _OPEN_HOW:
            flags = int.from_bytes(_memory(pid, args[2], 8), "little")
            use = WRITTEN if flags & _WRITES else READ
        elif use == _EXEC:
            use = READ
            if _gains_privileges(path):
                raise _Stop(b"it runs " + path + b", which needs privileges")
        self.found.add(use + path)

    def _note_server(self, address: bytes) -> None:
        """A local server, such as Docker's, writes files on the command's behalf."""
        path = address[2:].partition(b"\0")[0]
        is_local = address.startswith(_AF_UNIX) and os.access(path, os.W_OK)
        is_own = path.startswith(os.environb.get(b"TMPDIR", b"/tmp") + b"/")
        if is_local and not is_own and not any(name in path for name in _NAME_SERVICES):
            self.found.add(BLIND + b"it used the server at " + path)


def _memory(pid: int, address: int, size: int) -> bytes:
    fd = os.open(b"/proc/%d/mem" % pid, os.O_RDONLY)
    try:
        return os.pread(fd, size, address)
    finally:
        os.close(fd)


def _gains_privileges(program: bytes) -> bool:
    """As `sudo` does. A traced program would not get them."""
    with contextlib.suppress(OSError):
        about = os.stat(program)
        if about.st_mode & stat.S_ISUID and about.st_uid != os.geteuid():
            return True
        is_limited = bool(os.geteuid())
        return is_limited and bool(
            about.st_mode & stat.S_ISGID or os.getxattr(program, "security.capability")
        )
    return False


def _given_variables() -> dict[bytes, bytes]:
    """Python adds one for the locale to `os.environ`."""
    with open("/proc/self/environ", "rb") as file:
        return dict(one.partition(b"=")[::2] for one in file.read().split(b"\0") if one)


def _become(argv: list[str], env: dict[bytes, bytes]) -> NoReturn:
    for signum in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(signum, signal.SIG_DFL)
    try:
        os.execve(argv[0], argv, env)  # noqa: S606 - the command is a shell already
    except OSError as error:
        os.write(2, f"error: {argv[0]}: {error.strerror}\n".encode(errors="replace"))
    os._exit(126)


def main(report: str, argv: list[str]) -> int:
    """Returns the command's exit code. Its remaining processes die with this one."""
    tracer = _Tracer()
    try:
        code = tracer.follow(tracer.start(argv))
    except _Stop as stop:
        code = 0
        tracer.found.add(STOPPED + stop.args[0])
    with contextlib.suppress(OSError), open(f"{report}.new", "wb") as file:
        file.writelines(one + b"\0" for one in tracer.found)
        file.flush()
        os.rename(file.name, report)  # noqa: PTH104 - a partial report must not count
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], sys.argv[2:]))
