"""Throw-away Debian machines: each has its own root file system, processes, host name and network.

Their base has only Python. debootstrap builds it once, in `build/debian`. What a machine writes goes to
an overlay that is mounted only in its own namespace. Needs root.
"""

from __future__ import annotations

import contextlib
import os
import platform
import shutil
import subprocess
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import BinaryIO, Final

import psutil

from tests.cluster import systemd
from tests.cluster.cluster import CALM

ROOT: Final = Path(__file__).parents[2]
PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_BOOT: Final = r"""
set -e
cd "$1"
mkdir upper work root
mount -t overlay overlay -o "lowerdir=$2,upperdir=upper,workdir=work" root
cd root
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount -t tmpfs -o mode=1777 tmpfs dev/shm
mkdir old
pivot_root . old
umount --lazy /old
hostname "$3"
echo ready
while :; do sleep 3600 & wait; done
"""


def debian_base(debootstrap: str) -> Path:
    """The release that runs here, so that the Debian package fits its Python."""
    suite = platform.freedesktop_os_release()["VERSION_CODENAME"]
    base = ROOT / "build/debian" / suite
    if not base.exists():
        partial = base.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        partial.mkdir(parents=True)
        packages = "--include=python3-venv,ca-certificates,adduser"
        subprocess.run([debootstrap, "--variant=minbase", packages, suite, partial], check=True)
        partial.rename(base)
    return base


def _read_all(screen: BinaryIO) -> bytes:
    text = b""
    with contextlib.suppress(OSError):  # the terminal has closed
        while chunk := screen.read(4096):
            text += chunk
    return text


class Machine:
    """`is_online`: it shares this machine's network, to reach the package index. Otherwise it has none."""

    def __init__(self, folder: Path, *, base: Path, is_online: bool = False) -> None:
        folder.mkdir()
        self.name = folder.name
        self._folder = folder
        self._spaces = ["--mount", "--pid", "--uts", "--ipc", *([] if is_online else ["--net"])]
        boot = ["sh", "-c", _BOOT, "boot", str(folder), str(base), self.name]
        self._holder = subprocess.Popen(
            ["unshare", *self._spaces, "--kill-child", *boot],
            stdout=subprocess.PIPE, env={"PATH": PATH},
        )  # fmt: skip
        assert self._holder.stdout is not None
        with self._holder.stdout as said:
            assert said.readline() == b"ready\n", "a machine needs root and overlayfs"
        (self._init,) = psutil.Process(self._holder.pid).children()
        self.environment = {"PATH": PATH, "HOME": "/root", "LANG": "C.UTF-8"}
        if is_online:
            self._go_online()
        else:
            self.path("/etc/hosts").write_text(f"127.0.0.1 localhost {self.name}\n")
            self.ip("link set lo up")

    def _go_online(self) -> None:
        trusted = "/etc/ssl/certs/ca-certificates.crt"
        for name in ("/etc/hosts", "/etc/resolv.conf", trusted):
            self.put(Path(name), name)
        self.environment |= {"PIP_CERT": trusted}
        for name in ("PIP_INDEX_URL", "PIP_DEFAULT_TIMEOUT", "https_proxy", "HTTPS_PROXY"):
            self.environment |= {name: os.environ[name]} if name in os.environ else {}

    def boot_systemd(self) -> None:
        """Gives it the `systemctl` and `journalctl` of `tests/cluster/systemd.py`, and a `sudo`."""
        self.run(f"mkdir -p /run/systemd/system /etc/systemd/system {systemd.SYSTEM_STATE}")
        calm = "".join(f"{name}={value}\n" for name, value in CALM.items())
        self.path(f"{systemd.SYSTEM_STATE}/environment").write_text(calm)
        program = f"#!/usr/bin/python3\n{Path(systemd.__file__).read_text()}"
        sudo = '#!/bin/sh\nexec "$@"\n'
        for name, text in (("systemctl", program), ("journalctl", program), ("sudo", sudo)):
            self.path(f"/usr/bin/{name}").write_text(text)
            self.path(f"/usr/bin/{name}").chmod(0o755)

    def path(self, name: str) -> Path:
        """A file of the machine, as seen from here. Absolute links in it would lead out of the machine."""
        return Path(f"/proc/{self._init.pid}/root{name}")

    def put(self, source: Path, name: str) -> None:
        self.path(name).parent.mkdir(parents=True, exist_ok=True)
        if source.is_dir():
            shutil.copytree(source, self.path(name), dirs_exist_ok=True)
        else:
            shutil.copy(source, self.path(name))

    def attempt(
        self,
        line: str,
        *,
        user: str = "",
        env: Mapping[str, str] = {},
        stderr: int = subprocess.PIPE,
    ) -> subprocess.CompletedProcess[str]:
        """Runs a line of shell. `user` is UID:GID."""
        uid, _, gid = user.partition(":")
        enter = ["nsenter", f"--target={self._init.pid}", *self._spaces, "--root", "--wd"]
        enter += [f"--setuid={uid}", f"--setgid={gid}"] if user else []
        return subprocess.run(
            [*enter, "/bin/sh", "-ec", f"cd /srv; {line}"], env={**self.environment, **env},
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=stderr,
            text=True, timeout=900, check=False,
        )  # fmt: skip

    def run(self, line: str, *, user: str = "", env: Mapping[str, str] = {}) -> str:
        """The output of a line of shell, which must succeed."""
        done = self.attempt(line, user=user, env=env)
        assert done.returncode == 0, f"on {self.name}: {line}\n{done.stdout}{done.stderr}"
        return done.stdout

    def until(self, line: str, *, timeout_s: float = 90) -> str:
        """Repeats a line of shell until it succeeds."""
        deadline = time.monotonic() + timeout_s
        while time.monotonic() < deadline:
            if (done := self.attempt(line)).returncode == 0:
                return done.stdout
            time.sleep(0.5)
        return self.run(line)

    def on_terminal(self, line: str) -> str:
        """What a line of shell, which must succeed, writes to a terminal as its standard error."""
        screen, terminal = os.openpty()
        with os.fdopen(screen, "rb", buffering=0) as shown, ThreadPoolExecutor(1) as pool:
            reading = pool.submit(_read_all, shown)
            done = self.attempt(line, stderr=terminal)
            os.close(terminal)
            text = reading.result().decode()
        assert done.returncode == 0, f"on {self.name}: {line}\n{done.stdout}{text}"
        return text

    def plug(self, switch: Machine, *, address: str) -> None:
        """Connects it to the bridge `lan` of another machine."""
        switch.ip(f"link add {self.name} type veth peer name eth0 netns {self._init.pid}")
        switch.ip(f"link set {self.name} master lan up")
        self.ip(f"address add {address}/24 dev eth0")
        self.ip("link set eth0 up")

    def ip(self, words: str) -> None:
        assert "--net" in self._spaces
        enter = ["nsenter", f"--target={self._init.pid}", "--net"]
        subprocess.run([*enter, "ip", *words.split()], check=True)

    def close(self) -> None:
        """Ends all its processes, and deletes its files."""
        if self._holder.poll() is None:
            self._init.kill()
            self._holder.wait()
            shutil.rmtree(self._folder)
