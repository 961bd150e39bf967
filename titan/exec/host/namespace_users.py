"""The Unix user of each namespace on a worker with `--run-as`: its uid, home and temporary folders.

`default` is the named user. The others have its name and groups, so that logins, `sudo` rules and GPUs
work alike, but a uid without an account (`private_view.py`). The uid follows from the names, so workers
agree on it on a shared file system, and it is recorded in case two namespaces ever draw the same.
A namespace goes by `RunAttempt.tenant` here, so one that reuses a deleted name is another user.
"""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import logging
import os
import pwd
import subprocess
import threading
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

import msgspec

import titan
from titan.common.atomic_files import replace_file
from titan.exec import own_release
from titan.exec.host import private_view
from titan.exec.host.job_user import JobUser, group_of_namespace
from titan.exec.host.site import loader_variables
from titan.exec.host.trees import change_owner
from titan.ids import DEFAULT_NAMESPACE
from titan.wire.own_troubles import INSTALLATION, SHARED_USER

log = logging.getLogger(__name__)

_UIDS_FROM: Final = 0x7800_0000  # above the ranges of SSSD, subordinate ids and nspawn
_PAIRS: Final = 0x03FF_0000  # of a uid for plain jobs and the next one for sandboxes
_PROBE_UID: Final = _UIDS_FROM - 2
_PROBE_TIMEOUT_S: Final = 20.0
_PASSWD: Final = Path("/etc/passwd")
_READ: Final = "import os, sys; os.chdir(sys.argv[1]); [open(path) for path in sys.argv[2:]]"


class NamespaceUsers:
    """Owns `root`. Blocks: for the worker's start.

    `needed` are paths that stay visible to every job. `obstacle` is a reason not to separate users, and
    `share` lets the new users write to the `shared` folder, where they cannot be made its owners.
    """

    def __init__(
        self,
        named: JobUser,
        *,
        root: Path,
        needed: Iterable[Path],
        shared: str,
        obstacle: str,
        share: Callable[[], None],
    ) -> None:
        self.named, self._root, self._share = named, root, share
        self._covers = tuple(_covers(named, {one for path in needed for one in _forms(path)}))
        self._users: dict[str, JobUser] = {}
        self._prepared: dict[str, int] = {}  # by home: the version of /etc/passwd that was copied
        self._lock = threading.Lock()
        root.mkdir(exist_ok=True)
        self._uids = dict(_recorded(root))
        empty = tuple((folder, b"", kept) for folder, kept in self._covers)
        self._probe = named._replace(uid=_PROBE_UID, view=(bytes(_PASSWD), empty, None))
        self._swapped = os.fsencode(shared) if shared and self._can_swap(Path(shared)) else b""
        if self._swapped:
            obstacle, self._share = "", lambda: None
        if ":" in str(root):
            obstacle = "its --data has a colon, which a home directory cannot have; move it"
        elif not obstacle and _fails(self._probe, "/bin/sh", "-c", ":"):
            obstacle = "it cannot create mount namespaces; give it CAP_SYS_ADMIN"
        self.obstacle = obstacle  # why all namespaces share the named user; "" if they do not

    def _can_swap(self, shared: Path) -> bool:
        """Whether every namespace can own the named user's files there. Never its home or jobs."""
        private = (self._root, Path(self.named.home), *map(Path, map(os.fsdecode, _temporary())))
        if any(one.resolve().is_relative_to(shared) for one in private):
            return False
        view = (bytes(_PASSWD), (), (bytes(shared), self.named.uid, _PROBE_UID))
        return not _fails(self._probe._replace(view=view), "/bin/sh", "-c", ":")

    def why_unreadable(self, python: str) -> str:
        """Why some jobs cannot run Python or import Titan; "" if all can."""
        # The data directory, with the worker's copy, is not open to other users yet.
        modules = map(own_release.original, (titan.__file__, msgspec.__file__))
        files = (str(self._root.parent.parent), *modules)
        for user in (self.named,) if self.obstacle else (self.named, self._probe):
            if problem := _fails(user, python, "-IS", "-c", _READ, *files):
                who = "namespaces other than default" if user.view else user.name
                return f"jobs of {who} cannot reach Titan, Python or --data ({problem[-130:]})"
        return ""

    def of(self, namespace: str) -> JobUser:
        """The user of its plain jobs and builds. It needs `prepare` unless it `is_prepared`."""
        if namespace == DEFAULT_NAMESPACE or self.obstacle:
            return self.named
        if (user := self._users.get(namespace)) is None:
            uid, folder = self._uid_of(namespace), self._root / namespace
            covers = tuple(
                (path, b"%d" % uid if path in _temporary() else b"", kept)
                for path, kept in self._covers
            )
            swap = (self._swapped, self.named.uid, uid) if self._swapped else None
            user = self._users[namespace] = self.named._replace(
                uid=uid,
                groups=(*self.named.groups[:-1], group_of_namespace(uid)),
                home=str(folder / "home"),
                view=(bytes(folder / "passwd"), covers, swap),
            )
        return user

    def _uid_of(self, namespace: str) -> int:
        digest = hashlib.sha256(f"{self.named.name}/{namespace}".encode()).digest()
        drawn = (_UIDS_FROM + 2 * (n % _PAIRS) for n in itertools.count(int.from_bytes(digest)))
        taken = {uid for name, uid in self._uids.items() if name != namespace}
        recorded = [self._uids[namespace]] if namespace in self._uids else []
        self._uids[namespace] = next(
            uid
            for uid in itertools.chain(recorded, drawn)
            if not (uid in taken or _has_account(uid) or _has_account(uid + 1))
        )
        return self._uids[namespace]

    def is_prepared(self, user: JobUser) -> bool:
        """Whether its home and its entry are in place."""
        return user.view is None or (
            self._prepared.get(user.home) == _PASSWD.stat().st_ctime_ns and Path(user.home).is_dir()
        )

    def prepare(self, user: JobUser) -> None:
        """Blocks. Raises `OSError`."""
        with self._lock:
            home, version = Path(user.home), _PASSWD.stat().st_ctime_ns
            self._root.mkdir(exist_ok=True)
            self._root.chmod(0o711)
            home.parent.mkdir(exist_ok=True)
            os.chown(home.parent, 0, user.group)  # a job cannot open its home to others
            home.parent.chmod(0o750)
            _write(home.with_name("uid"), b"%d\n" % user.uid)
            _write(home.with_name("passwd"), _passwd_with(user))
            if not home.is_dir():
                log.info(
                    "namespace %s gets uid %d and the home %s", home.parent.name, user.uid, home
                )
                home.mkdir()
            if (owner := home.stat().st_uid) != user.uid:  # new, or copied from another disk
                home.chmod(0o750)  # its sandboxes may need a Python that was installed there
                change_owner(home, of={owner}, uid=user.uid, gid=user.group)
            self._share()
            self._prepared[user.home] = version


def user_troubles(
    users: NamespaceUsers | None, *, python: str, is_secure: bool
) -> Iterator[tuple[str, str]]:
    """The kind and text of what is wrong with the users of jobs. Blocks: for the worker's start."""
    if users is not None and (problem := users.why_unreadable(python)):
        what = f"{problem}; move it to where all users can read it, such as /opt"
        log.error("%s", what)
        yield INSTALLATION, what
    if users is None or users.obstacle:
        why = f", because {users.obstacle}" if users else "; start it as root with --run-as"
        what = f"namespaces share one Unix user{why}, or use --require-isolation or one --namespace"
        if users is not None:
            log.warning("%s", what)
        if is_secure:
            yield SHARED_USER, what


def _forms(path: Path) -> tuple[Path, ...]:
    return path.absolute(), Path(os.path.realpath(path))


def _temporary() -> list[bytes]:
    return list(dict.fromkeys(map(os.path.realpath, private_view.TEMPORARY)))


def _covers(named: JobUser, needed: set[Path]) -> Iterator[tuple[bytes, tuple[bytes, ...]]]:
    """The folders in which `default` leaves files, each with its entries that lead to what is needed."""
    folders = [Path(os.fsdecode(one)) for one in _temporary()]
    with contextlib.suppress(OSError):
        if (home := Path(named.home).resolve()).stat().st_uid == named.uid and home not in folders:
            folders.append(home)
    for folder in folders:
        if folder not in needed:
            below = (one.relative_to(folder) for one in needed if one.is_relative_to(folder))
            yield (
                bytes(folder),
                tuple(sorted({os.fsencode(one.parts[0]) for one in below} - {b".."})),
            )


def _recorded(root: Path) -> Iterator[tuple[str, int]]:
    for file in root.glob("*/uid"):
        with contextlib.suppress(OSError, ValueError):
            if (uid := int(file.read_text())) in range(_UIDS_FROM, _UIDS_FROM + 2 * _PAIRS, 2):
                yield file.parent.name, uid


def _has_account(uid: int) -> bool:
    try:
        pwd.getpwuid(uid)
    except KeyError:
        return False
    return True


def _passwd_with(user: JobUser) -> bytes:
    """The machine's accounts, with this user in the place of the named one."""
    own = f"{user.name}:x:{user.uid}:{user.groups[0]}:{user.name}:{user.home}:{user.shell}\n"
    lines = _PASSWD.read_bytes().splitlines(keepends=True)
    others = (one for one in lines if not one.startswith(os.fsencode(f"{user.name}:")))
    return b"".join((os.fsencode(own), *others))


def _write(path: Path, data: bytes) -> None:
    """Only if it differs: a cached `setup` that has read the file would run again."""
    if not (path.exists() and path.read_bytes() == data):
        replace_file(path, data, durable=True)
    if path.stat().st_mode & 0o777 != 0o644:
        path.chmod(0o644)


def _fails(user: JobUser, *argv: str) -> str:
    """Why the user cannot run this program; "" if it can."""

    def become() -> None:
        if user.view is not None:
            private_view.enter(user.view)
        os.setgroups(user.groups)
        os.setresgid(user.group, user.group, user.group)
        os.setresuid(user.uid, user.uid, user.uid)

    try:
        done = subprocess.run(
            argv,
            preexec_fn=become,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            cwd="/",
            env={"PATH": os.environ.get("PATH", os.defpath), **loader_variables()},
            timeout=_PROBE_TIMEOUT_S,
            check=False,
        )
    except (OSError, subprocess.SubprocessError) as error:
        return str(error)
    last = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
    return (last or f"exit code {done.returncode}") if done.returncode else ""
