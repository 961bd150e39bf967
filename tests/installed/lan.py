"""Machines on a private network, each with its own name, hosts file, users, homes and processes.

They share this machine's other files, and so its installation of Titan. Needs root and iproute2.
"""

import contextlib
import os
import re
import shutil
import subprocess
import time
from pathlib import Path

import psutil

from tests.cluster.cluster import CALM

TIMEOUT_S = 120
USERS = {"root": 0, "ann": 4321}
_SPACES = ("--mount", "--pid", "--uts", "--net")
_BOOT = """
for name in hosts passwd group; do mount --bind "$1/$name" "/etc/$name"; done
mount --bind "$1/lib" /var/lib
hostname "$2"
ip link set lo up
echo ready
while :; do sleep 3600 & wait; done
"""


class Machine:
    """Its own name is loopback in its hosts file, as Debian's installer leaves it."""

    def __init__(self, folder, *, installation):
        self.name, self.folder, self._installation = folder.name, folder, installation
        (folder / "lib").mkdir(parents=True)
        (folder / "hosts").write_text(f"127.0.0.1 localhost\n127.0.1.1 {self.name}\n")
        passwd, group = "nobody:x:65534:65534::/nonexistent:/bin/sh\n", "nogroup:x:65534:\n"
        for user, uid in USERS.items():
            (folder / user).mkdir(mode=0o700)
            os.chown(folder / user, uid, uid)
            passwd += f"{user}:x:{uid}:{uid}::{folder / user}:/bin/sh\n"
            group += f"{user}:x:{uid}:\n"
        (folder / "passwd").write_text(passwd)
        (folder / "group").write_text(group)
        self._started = []
        self.boot()

    def boot(self):
        boot = ["sh", "-ec", _BOOT, "boot", self.folder, self.name]
        self._holder = subprocess.Popen(
            ["unshare", *_SPACES, "--mount-proc", "--kill-child", *boot], stdout=subprocess.PIPE
        )
        with self._holder.stdout as said:
            assert said.readline() == b"ready\n", "a machine needs root and iproute2"
        (self.init,) = psutil.Process(self._holder.pid).children()

    def lose_power(self):
        if self._holder.poll() is None:
            self.init.kill()
        for process in (self._holder, *self._started):
            process.wait()

    def learn(self, name, address):
        with (self.folder / "hosts").open("a") as hosts:
            hosts.write(f"{address} {name}\n")

    def start(self, line, *, user="root"):
        """Type a line of shell in the user's home, and return its terminal."""
        uid, home = USERS[user], self.folder / user
        path = f"{self._installation}/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        enter = ["nsenter", f"--target={self.init.pid}", *_SPACES, f"-S{uid}", f"-G{uid}"]
        log = self.folder / f"terminal-{len(self._started)}"
        with log.open("wb") as screen:
            process = subprocess.Popen(
                [*enter, "/bin/sh", "-ec", f"cd; {line}"],
                env={**CALM, "PATH": path, "HOME": str(home), "USER": user, "LANG": "C.UTF-8"},
                stdin=subprocess.DEVNULL, stdout=screen, stderr=screen,
            )  # fmt: skip
        self._started.append(process)
        return Terminal(process, log)

    def run(self, line, *, user="root"):
        terminal = self.start(line, user=user)
        assert terminal.wait() == 0, f"on {self.name}: {line}\n{terminal.text}"
        return terminal.text

    def until(self, line, *, user="root"):
        deadline = time.monotonic() + TIMEOUT_S
        while (terminal := self.start(line, user=user)).wait():
            assert time.monotonic() < deadline, f"on {self.name}: {line}\n{terminal.text}"
            time.sleep(0.5)
        return terminal.text


class Terminal:
    def __init__(self, process, log):
        self._process, self._log = process, log

    @property
    def text(self):
        return self._log.read_text()

    def wait(self):
        return self._process.wait(TIMEOUT_S)

    def shows(self, pattern):
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            is_over = self._process.poll() is not None or time.monotonic() > deadline
            if found := re.search(pattern, self.text):
                return found[0]
            assert not is_over, f"{pattern} is not in:\n{self.text}"
            time.sleep(0.1)


class Lan(contextlib.ExitStack):
    def __init__(self, folder, *, installation):
        super().__init__()
        self._folder, self._installation, self._cables = folder, installation, 0
        self.callback(shutil.rmtree, folder)
        self._switch = self._machine("switch")
        self._switch.run("ip link add lan up type bridge")

    def machines(self, names, *, knows_names=True):
        """Return machines at 10.0.0.N and fd00::N, counted from 1."""
        made = [self._machine(name) for name in names.split()]
        for number, machine in enumerate(made, 1):
            machine.number = number
            self.plug(machine)
        if knows_names:
            self.publish_names(made)
        return made

    def publish_names(self, machines):
        for machine in machines:
            for other in machines:
                if other is not machine:
                    machine.learn(other.name, f"10.0.0.{other.number}")

    def plug(self, machine):
        self._cables += 1
        cable, number = f"port{self._cables}", machine.number
        inside = ["nsenter", f"--target={self._switch.init.pid}", "--net", "ip", "link", "add"]
        ends = f"{cable} up master lan type veth peer name eth0 netns {machine.init.pid}"
        subprocess.run([*inside, *ends.split()], check=True)
        machine.run(
            f"ip link set eth0 address 02:00:00:00:00:{number:02x} up; "
            f"ip address add 10.0.0.{number}/24 dev eth0; "
            f"ip address add fd00::{number}/64 dev eth0 nodad"
        )

    def _machine(self, name):
        machine = Machine(Path(self._folder, name), installation=self._installation)
        self.callback(machine.lose_power)
        return machine
