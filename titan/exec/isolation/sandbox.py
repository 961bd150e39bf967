"""Jobs in a root of their own, by bubblewrap: what they see, and how they come to see it.

A sandboxed job sees the system's programs read-only, its own folder as `/job`, a `/tmp` of its own, its
own processes, and no network unless it asked. It sees no other job, nothing of the worker's data, no
home folders. What bubblewrap is told travels in a file that only the worker can read: the job's
environment must not be in the arguments, which everybody can read, nor in the environment of a program
that runs outside, which a job could bend by `LD_PRELOAD`.
"""

from __future__ import annotations

import contextlib
import logging
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

import titan
from titan.common.system_calls import HAS_PROC, NEEDS_LINUX
from titan.exec import own_release
from titan.exec.attempt_errors import CannotStart, NotPrepared
from titan.exec.host.job_user import JobUser
from titan.exec.volumes.mounts import Mount
from titan.exec.workspaces.workspace import JOB_ROOT, Workspace, seen_at

log = logging.getLogger(__name__)

ARGUMENTS_FD: Final = 3
_APPARMOR_RESTRICTION: Final = Path("/proc/sys/kernel/apparmor_restrict_unprivileged_userns")
TMP: Final = Path("/tmp")  # noqa: S108 - the job's own
_OF_CARD: Final = re.compile(r"nvidia\d+\Z")
_GPU_NODES: Final = ("nvidia*", "kfd", "dri", "dxg")  # the last one in WSL
_PATHS: Final = 3  # an interpreter, what its script asks for, and the script
_PROBE_TIMEOUT_S: Final = 10.0
_SYSTEM: Final = ("/bin", "/sbin", "/lib", "/lib32", "/lib64", "/libx32")  # often links into /usr
_OF_ETC: Final = (  # no more: each costs about a millisecond, for the kernel waits at every mount
    "alternatives", "group", "hosts", "ld.so.cache", "localtime", "nsswitch.conf", "os-release",
    "passwd", "pki", "protocols", "resolv.conf", "services", "ssl",
)  # fmt: skip
_JOB_FOLDERS: Final = ("work", "bundles", "environments", "files", "scratch", "volumes", "pythons")


class Sandbox:
    """Bubblewrap as this worker uses it."""

    def __init__(self, program: str, *, binds: Iterable[Path], data_dir: Path) -> None:
        self.program = program
        package = Path(titan.__file__).parent
        own = [package.parent] if own_release.copy() else [package, package.with_name("titan_sdk")]
        self._seen = [Path("/usr"), *own, *binds]
        self._data_dir = data_dir.resolve()
        self.user: JobUser | None = None  # who runs it on the host, if not the worker's user
        self._identity: list[str] = []

    def drop_root(self, user: JobUser) -> None:
        """Choose an unprivileged host user, if one works here. Blocks: for the worker's start.

        Without capabilities, uid 0 can still read root's files, such as those in /etc/ssl/private.
        """
        self._identity = ["--unshare-user", "--uid", str(user.uid), "--gid", str(user.groups[0])]
        # The data directory is not open to other users yet.
        outside = (one for one in self._seen if not one.is_relative_to(self._data_dir))
        needed = [*outside, Path(sys.prefix), self._data_dir.parent]
        self.user = user.for_sandboxes()
        if not (problem := self.probe(needed)):
            return
        self.user = user
        if not self.probe(needed):
            log.warning("sandboxed jobs share the user %s with plain jobs: %s", user.name, problem)
            return
        self.user, self._identity = None, []
        log.warning(
            "sandboxed jobs run as root and can read root's files that the sandbox mounts, "
            "because bubblewrap fails for unprivileged users: %s",
            problem,
        )

    def command(
        self,
        argv: Sequence[bytes],
        *,
        arguments: Path,
        workspace: Workspace,
        env: Mapping[bytes, bytes],
        binds: Iterable[Path],
        has_network: bool,
        has_gpus: bool = False,
        cards: Iterable[str] = (),
        writable: Sequence[Path] = (),
        aliases: Sequence[tuple[Path, Path]] = (),
        volumes: Sequence[Mount] = (),
    ) -> list[bytes]:
        """The command that runs `argv` in a sandbox. Writes `arguments`, to be its descriptor 3.

        `cards`: the devices of the GPUs that it may reach, instead of all.
        `aliases`: folders, each with another path at which it is readable.

        Raises `NotPrepared` when the program is not to be seen from inside.
        """
        seen = [*self._seen, *binds]
        inside = [*_moved(argv[:_PATHS], workspace.cwd), *argv[_PATHS:]]
        self._check_visible(inside[0], [*seen, *writable])
        told: list[bytes] = [
            *map(os.fsencode, self._view(seen, workspace, has_network=has_network)),
            *map(os.fsencode, gpu_devices(tuple(cards)) if has_gpus else ()),
            *(os.fsencode(word) for path in writable for word in ("--bind", str(path), str(path))),
            *(
                word
                for real, alias in aliases
                for word in (b"--ro-bind", bytes(real), bytes(alias))
            ),
            *(
                word
                for one in volumes
                for word in (b"--bind", bytes(one.source), bytes(one.target))
            ),
            b"--clearenv",
        ]
        for name, value in env.items():
            told += [b"--setenv", name, value]
        _write_private(arguments, b"".join(word + b"\0" for word in told))
        return [os.fsencode(self.program), b"--args", b"%d" % ARGUMENTS_FD, b"--", *inside]

    def _view(
        self, seen: Iterable[Path], workspace: Workspace | None, *, has_network: bool
    ) -> list[str]:
        told = ["--unshare-all", "--die-with-parent", "--cap-drop", "ALL", "--hostname", "job"]
        told += self._identity
        if has_network:
            told.append("--share-net")
        told += ["--proc", "/proc", "--dev", "/dev"]
        for folder in _SYSTEM:
            told += _link_or_bind(Path(folder))
        for name in _OF_ETC:
            told += _show_of_etc(Path("/etc", name))
        if workspace is not None:
            told += ["--bind", str(workspace.root), str(JOB_ROOT)]
            told += ["--bind", str(workspace.tmp), str(TMP), "--chdir", str(seen_at("cwd"))]
        for path in dict.fromkeys(seen):  # after /tmp, where some of them may lie
            told += ["--ro-bind", str(path), str(path)]
        if any(self._data_dir.is_relative_to(path) for path in seen):
            told += ["--tmpfs", str(self._data_dir)]  # it lies in something that is shown
            for path in dict.fromkeys(seen):  # what the job needs of it, over that again
                if path.is_relative_to(self._data_dir):
                    told += ["--ro-bind", str(path), str(path)]
        return told

    def _check_visible(self, program: bytes, seen: Iterable[Path]) -> None:
        path = Path(os.fsdecode(program))
        if path.is_relative_to(JOB_ROOT):
            return
        if not all(_is_shown(one, seen) for one in (path, path.resolve())):
            raise NotPrepared(
                f"{path} is not visible inside a sandbox",
                hint=f"titan worker --sandbox-bind {path.parent}",
            )

    def check_interpreter(self, path: Path) -> None:
        """The worker runs `python:` outside the sandbox to inspect it, so no job may supply it."""
        for named in (path, path.parent):
            real = named.resolve()
            is_here = real.exists() and real.samefile(named)  # not through /proc into a sandbox
            if not is_here or any(
                real.is_relative_to((self._data_dir / one).resolve()) for one in _JOB_FOLDERS
            ):
                raise CannotStart(
                    f"a sandboxed job cannot use the Python {path}, which is inside the job directories",
                    hint="use an interpreter that is installed on the worker",
                )

    def search(self, path: bytes, binds: Iterable[Path]) -> bytes:
        """The folders of a PATH that are to be seen from inside."""
        seen = [*self._seen, *binds]
        folders = path.split(b":")
        return b":".join(f for f in folders if _is_shown(Path(os.fsdecode(f)), seen))

    def probe(self, binds: Sequence[Path] = ()) -> str:
        """Why it does not work here, "" when it does. Blocks: for the worker's start."""
        argv, user = [self.program, *self._view([Path("/usr")], None, has_network=False)], self.user
        for number, path in enumerate(binds):
            argv += ["--ro-bind-try", str(path), f"/probe/{number}"]
        try:
            done = subprocess.run(
                [*argv, "true"],
                user=user.uid if user else None,
                group=user.groups[0] if user else None,
                extra_groups=user.groups if user else None,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                timeout=_PROBE_TIMEOUT_S,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            return str(error)
        if done.returncode == 0:
            return ""
        return done.stderr.decode(errors="replace").strip() or f"exit code {done.returncode}"


def find_sandbox(*, binds: Iterable[Path], data_dir: Path) -> tuple[Sandbox | None, str]:
    """The sandbox of this machine, or None and why there is none."""
    if not HAS_PROC:
        return None, NEEDS_LINUX
    program = shutil.which("bwrap")
    if program is None:
        return None, "bubblewrap (bwrap) is not installed"
    sandbox = Sandbox(program, binds=binds, data_dir=data_dir)
    problem = sandbox.probe()
    with contextlib.suppress(OSError):
        if problem and _APPARMOR_RESTRICTION.read_text().strip() == "1":
            problem += (
                "; AppArmor restricts user namespaces here, so give bwrap a profile with `userns`"
            )
    return (None, f"bubblewrap does not work here: {problem}") if problem else (sandbox, "")


def _is_shown(path: Path, seen: Iterable[Path]) -> bool:
    return any(path.is_relative_to(root) for root in (*map(Path, _SYSTEM), *seen))


def _moved(words: Sequence[bytes], cwd: Path) -> list[bytes]:
    """Paths in the workspace as they are called inside."""
    outside = os.fsencode(cwd) + b"/"
    inside = os.fsencode(seen_at("cwd")) + b"/"
    return [inside + w[len(outside) :] if w.startswith(outside) else w for w in words]


def gpu_devices(cards: Sequence[str], *, dev: Path = Path("/dev")) -> Iterator[str]:
    """The nodes by which programs reach GPUs: the driver's and, unless some are named, all cards'."""
    for name in _GPU_NODES:
        for node in sorted(dev.glob(name)):
            if cards and _OF_CARD.match(node.name) and str(node) not in cards:
                continue
            if cards and node.name == "dri":
                yield from (word for card in cards for word in ("--dev-bind-try", card, card))
                continue
            yield from ("--dev-bind-try", str(node), str(node))


def _link_or_bind(folder: Path) -> list[str]:
    if folder.is_symlink():
        return ["--symlink", str(folder.readlink()), str(folder)]
    return ["--ro-bind-try", str(folder), str(folder)]


def _show_of_etc(path: Path) -> list[str]:
    """As a link where it is one to something that is seen, which needs no mount."""
    real = path.resolve()
    if path.is_symlink() and real.is_relative_to("/usr"):
        return ["--symlink", str(real), str(path)]
    return ["--ro-bind", str(real), str(path)] if real.exists() else []


def _write_private(path: Path, data: bytes) -> None:
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    with open(fd, "wb") as file:
        file.write(data)
