"""Takes from a process on Linux what macOS lacks, so that a use of it fails.

`make test-portable` copies Titan, and the copy's `titan/__init__.py` imports this module. That reaches
every process, also the warden, which ignores `sitecustomize`. Names are deleted for the whole process.
`/proc` and Linux's part of the C library are refused only to Titan's code: psutil and the tests need them.
"""

# ruff: noqa: PTH112, PTH120 - The warden imports this module, and loads no pathlib.
import _socket
import errno
import fcntl
import mmap
import os
import resource
import select
import selectors
import signal
import socket
import stat
import sys
import time

# Prefixes of the names that typeshed does not list for Python 3.11 on macOS, and those of leases.
MISSING = {
    os: "O_PATH O_TMPFILE O_NOATIME ST_NOEXEC POSIX_FADV_ P_PIDFD RWF_ copy_file_range eventfd fdatasync "
    "getrandom getres getxattr listxattr memfd_ pidfd_ pipe2 posix_fa removexattr sched_getaffinity "
    "sched_setaffinity setns setres setxattr splice timerfd_ unshare waitid",
    fcntl: "F_SETSIG F_SETLEASE F_GETLEASE F_SETPIPE_SZ F_GETPIPE_SZ F_ADD_SEALS F_NOTIFY FICLONE",
    mmap: "MAP_POPULATE MADV_HUGEPAGE MADV_DONTFORK",
    resource: "prlimit RUSAGE_THREAD",
    select: "epoll EPOLL POLLRDHUP",
    signal: "SIGRT SIGPWR sigtimedwait sigwaitinfo pidfd_",
    socket: "MSG_CMSG_CLOEXEC MSG_MORE MSG_NOSIGNAL SOCK_NONBLOCK SOCK_CLOEXEC SO_PEERCRED TCP_CORK "
    "TCP_DEFER_ACCEPT TCP_INFO TCP_KEEPIDLE TCP_QUICKACK TCP_USER_TIMEOUT",
    time: "CLOCK_BOOTTIME pthread_getcpuclockid",
}
MISSING_IN_LIBC = (
    "prctl",
    "inotify_",
    "memfd_",
    "unshare",
    "setns",
    "setfs",
    "statx",
    "malloc_trim",
)
MISSING_FOLDERS = ("/proc/", "/sys/", "/dev/shm/")
SOCKET_PATH_BYTES_MAX = 103
F_GETPATH, F_FULLFSYNC, CLOCK_REALTIME_COARSE = 50, 51, 5
_STANDARD_LIBRARY = (os.path.dirname(os.__file__), "<frozen", __file__)
_readlink = os.readlink


def _is_asked_by_titan():
    frame = sys._getframe()
    while frame and frame.f_code.co_filename.startswith(_STANDARD_LIBRARY):
        frame = frame.f_back
    return bool(frame) and frame.f_code.co_filename.startswith(os.path.dirname(__file__) + "/")


def _fail(code):
    raise OSError(code, f"{os.strerror(code)}, as on macOS")


def _check_path(path, *_, **__):
    if not isinstance(path, str | bytes | os.PathLike):
        return
    name = f"{os.fsdecode(path)}/"
    if name.startswith(MISSING_FOLDERS) and _is_asked_by_titan():
        _fail(errno.ENOENT)
    if name.startswith("/proc/") and name.endswith("/environ/"):
        program = _readlink(name.replace("/environ/", "/exe"))
        if program.startswith(("/usr/bin/", "/bin/")) and "python" not in program:
            _fail(errno.EACCES)  # macOS hides the environment of its own programs.


def _audit(event, arguments):
    if event in ("open", "os.listdir", "os.scandir"):
        _check_path(arguments[0])
    elif event == "os.remove" and arguments[1] == -1:
        if os.path.isdir(arguments[0]) and stat.S_ISDIR(os.lstat(arguments[0]).st_mode):
            _fail(errno.EPERM)
    elif event == "ctypes.dlsym":
        if arguments[1].startswith(MISSING_IN_LIBC) and _is_asked_by_titan():
            raise AttributeError(arguments[1])
    elif event in ("socket.bind", "socket.connect") and isinstance(arguments[1], str | bytes):
        address = os.fsencode(arguments[1])
        _check_path(address)
        if address.startswith(b"\0") or len(address) > SOCKET_PATH_BYTES_MAX:
            _fail(errno.ENAMETOOLONG)
    elif event == "os.fork" and _is_asked_by_titan():
        assert sys._getframe(1).f_code.co_name == "_fork_session", "a fork needs an exec on macOS"


def _check_sendfile(target, *_):
    if not stat.S_ISSOCK(os.fstat(target).st_mode):
        _fail(errno.ENOTSOCK)


def _check_pair(_family=0, kind=0, *_):
    if kind == socket.SOCK_SEQPACKET and _is_asked_by_titan():
        _fail(errno.EPROTONOSUPPORT)


def _check_clock(clock):
    if clock == CLOCK_REALTIME_COARSE:  # The number means another clock there.
        _fail(errno.EINVAL)


def _guard(module, name, check):
    """Check the arguments of a function that raises no audit event."""
    function = getattr(module, name)

    def guarded(*arguments, **options):
        check(*arguments, **options)
        return function(*arguments, **options)

    setattr(module, name, staticmethod(guarded))  # Like a built-in, it never becomes a method.
    for functions in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        if function in functions:
            functions.add(getattr(module, name))


def _fcntl(fd, command, argument=0, *, of_linux=fcntl.fcntl):
    if command == F_GETPATH:
        return _readlink(b"/proc/self/fd/%d" % fd).ljust(len(argument), b"\0")
    return os.fsync(fd) if command == F_FULLFSYNC else of_linux(fd, command, argument)  # noqa: TID251


def take_away():
    socket.TCP_KEEPALIVE = socket.TCP_KEEPIDLE
    fcntl.F_GETPATH, fcntl.F_FULLFSYNC, fcntl.fcntl = F_GETPATH, F_FULLFSYNC, _fcntl
    selectors.DefaultSelector = selectors.PollSelector
    del os.O_DIRECT
    os.process_cpu_count = os.cpu_count  # Its version for Linux asks for the affinity.
    for module, prefixes in MISSING.items():
        for name in [name for name in vars(module) if name.startswith(tuple(prefixes.split()))]:
            delattr(module, name)
    if shutil := sys.modules.get("shutil"):  # These two look for features on import.
        shutil._copyxattr = lambda *_, **__: None
    if tempfile := sys.modules.get("tempfile"):
        tempfile._O_TMPFILE_WORKS = False
    for name in ("stat", "lstat", "readlink", "access", "statvfs"):
        _guard(os, name, _check_path)
    _guard(os, "sendfile", _check_sendfile)
    _guard(_socket, "socketpair", _check_pair)
    _guard(time, "clock_gettime_ns", _check_clock)
    sys.addaudithook(_audit)
