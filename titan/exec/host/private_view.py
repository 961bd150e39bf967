"""The mount namespace of a job whose user has no account: its `/etc/passwd`, and private `/tmp` folders.

Git, SSH and many others fail for a uid that they cannot look up, and no account is added to the machine.
Runs as root, between the warden's fork and exec, so it imports little. Other users can write to the
folders that it works in: it follows no link there, and trusts only what belongs to root.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import stat

TEMPORARY = (b"/tmp", b"/var/tmp", b"/dev/shm")
_USERS = b"titan-jobs"  # in each of those, so that the machine's cleanup and quotas apply
_NAME_CACHE = b"/var/run/nscd"  # the C library would ask it instead of reading /etc/passwd
_CLONE_NEWNS, _CLONE_NEWUSER = 0x20000, 0x10000000
_OPEN_TREE, _MOVE_MOUNT, _MOUNT_SETATTR = 428, 429, 442  # system calls, alike on x86 and ARM
_AT_FDCWD, _AT_EMPTY_PATH, _AT_RECURSIVE = -100, 0x1000, 0x8000
_OPEN_TREE_CLONE, _MOVE_MOUNT_F_EMPTY_PATH, _MOUNT_ATTR_IDMAP = 1, 4, 0x100000
_IDS = 0xFFFF_FFFF
_MS_BIND, _MS_REC, _MS_SLAVE = 0x1000, 0x4000, 0x80000
_libc = ctypes.CDLL(None, use_errno=True)
_libc.mount.argtypes = (*[ctypes.c_char_p] * 3, ctypes.c_ulong, ctypes.c_char_p)

# A folder, the name of its lasting replacement (b"": an empty one), and the entries that stay visible.
Cover = tuple[bytes, bytes, tuple[bytes, ...]]
# A folder in which the files of the first uid appear to belong to the second, and the reverse.
Swap = tuple[bytes, int, int]
View = tuple[bytes, tuple[Cover, ...], Swap | None]  # with the file that stands for /etc/passwd


def enter(view: View) -> None:
    """Give the calling thread this view, for good. Raises `OSError`."""
    passwd, covers, swap = view
    _checked(_libc.unshare(_CLONE_NEWNS))
    _mount(None, b"/", _MS_REC | _MS_SLAVE)  # what the machine mounts later still arrives
    _mount(passwd, b"/etc/passwd", _MS_BIND)
    if swap:
        _swap_owners(*swap)
    for folder, name, kept in (*covers, (_NAME_CACHE, b"", ())):
        if os.path.isdir(folder):  # noqa: PTH112
            _cover(folder, name, kept)


def _swap_owners(folder: bytes, one: int, other: int) -> None:
    """An ID-mapped mount of the folder over itself. It needs Linux 5.12 and a local file system."""
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, users := _swapping_namespace(*sorted((one, other))))
        flags = _OPEN_TREE_CLONE | _AT_RECURSIVE | os.O_CLOEXEC
        stack.callback(os.close, tree := _call(_OPEN_TREE, _AT_FDCWD, folder, flags))
        wanted = bytes((ctypes.c_uint64 * 4)(_MOUNT_ATTR_IDMAP, 0, 0, users))
        _call(_MOUNT_SETATTR, tree, b"", _AT_EMPTY_PATH | _AT_RECURSIVE, wanted, len(wanted))
        _call(_MOVE_MOUNT, tree, b"", _AT_FDCWD, folder, _MOVE_MOUNT_F_EMPTY_PATH)


def _swapping_namespace(low: int, high: int) -> int:
    """A descriptor of a user namespace with that mapping. Only a process can create one."""
    ranges = [(0, 0, low), (low, high, 1), (low + 1, low + 1, high - low - 1), (high, low, 1)]
    ranges.append((high + 1, high + 1, _IDS - high - 1))
    child = os.fork()
    if not child:
        _libc.unshare(_CLONE_NEWUSER)  # if that fails, so does writing the maps
        os.kill(os.getpid(), signal.SIGSTOP)
        os._exit(0)
    try:
        os.waitpid(child, os.WUNTRACED)
        for name, rows in ((b"uid", ranges), (b"gid", [(0, 0, _IDS)])):
            with open(b"/proc/%d/%s_map" % (child, name), "wb") as file:
                file.write(b"".join(b"%d %d %d\n" % row for row in rows if row[2]))
        return os.open(b"/proc/%d/ns/user" % child, os.O_RDONLY | os.O_CLOEXEC)
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)


def _call(number: int, *arguments: int | bytes) -> int:
    words = (ctypes.c_long(one) if isinstance(one, int) else one for one in (number, *arguments))
    result: int = _libc.syscall(*words)
    _checked(min(result, 0))
    return result


def _cover(folder: bytes, name: bytes, kept: tuple[bytes, ...]) -> None:
    sources = {}
    try:
        for entry in kept:
            with contextlib.suppress(FileNotFoundError):
                path = folder + b"/" + entry
                sources[path] = os.open(path, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
        if name:
            own = _ensure(folder + b"/" + _USERS, stat.S_IFDIR | 0o700) + b"/" + name
            _mount(_ensure(own, stat.S_IFDIR | 0o1777), folder, _MS_BIND)
        else:
            _checked(_libc.mount(b"tmpfs", folder, b"tmpfs", 0, b"mode=755"))
        for path, fd in sources.items():
            mode = os.fstat(fd).st_mode
            if stat.S_ISLNK(mode):
                with contextlib.suppress(FileExistsError):
                    os.symlink(os.readlink(b"", dir_fd=fd), path)  # noqa: PTH211
            else:
                _ensure(path, stat.S_IFDIR | 0o755 if stat.S_ISDIR(mode) else stat.S_IFREG | 0o600)
                _mount(b"/proc/thread-self/fd/%d" % fd, path, _MS_BIND | _MS_REC)
    finally:
        for fd in sources.values():
            os.close(fd)


def _ensure(path: bytes, mode: int) -> bytes:
    """An entry of root's, which no other user can replace in a sticky folder. A stranger's moves aside."""
    for _ in range(3):
        with contextlib.suppress(FileExistsError):
            (os.mkdir if stat.S_ISDIR(mode) else os.mknod)(path, stat.S_IMODE(mode))
        seen = os.lstat(path)
        if not seen.st_uid and stat.S_IFMT(seen.st_mode) == stat.S_IFMT(mode):
            if seen.st_mode != mode:
                os.chmod(path, stat.S_IMODE(mode))  # noqa: PTH101
            return path
        with contextlib.suppress(FileNotFoundError):
            os.rename(path, path + b"." + os.urandom(4).hex().encode())  # noqa: PTH104
    raise PermissionError(1, f"another user keeps creating {os.fsdecode(path)}")


def _mount(source: bytes | None, target: bytes, flags: int) -> None:
    _checked(_libc.mount(source, target, None, flags, None))


def _checked(result: int) -> None:
    if result:
        raise OSError(errno := ctypes.get_errno(), os.strerror(errno))
