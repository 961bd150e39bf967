"""A cluster with TLS whose processes run the command lines of `titan install`'s systemd units.

The master, the jobs and the client have three different users, and only the worker is root. Users that
Linux always has stand in for those that `titan install` creates, so that the machine stays unchanged.
"""

import contextlib
import os
import pwd
import re
import shlex
import shutil
import signal
import subprocess
import time

from tests.cluster.cluster import CALM, NO_ENGINE, _service_ports
from tests.examples.manual import Reader
from tests.live_folders import matching
from titan.cli.local import quiet_ports

STAND_INS = {"titan": "daemon", "titan-job": "nobody"}
CLIENT_USER = "bin"
TIMEOUT_S = 120


def as_user(name):
    """Return the arguments of `subprocess.Popen` that select the user."""
    return {"user": name, "group": pwd.getpwnam(name).pw_gid, "extra_groups": []}


def index_settings():
    """Return the variables that lead installers to this machine's package index."""
    starts = ("SSL_CERT_", "UV_INDEX", "UV_DEFAULT_INDEX", "PIP_INDEX", "PIP_CERT")
    return {name: value for name, value in os.environ.items() if name.startswith(starts)}


def folder_of(user, path):
    path.mkdir(parents=True, exist_ok=True)
    shutil.chown(path, user)
    return path


class InstalledReader(Reader):
    """Types each command into the shell of an ordinary user."""

    def execute(self, command):
        for path in (self.folder, *matching(self.folder, "**/*")):  # The test writes files as root.
            with contextlib.suppress(FileNotFoundError):
                os.lchown(path, pwd.getpwnam(CLIENT_USER).pw_uid, -1)
        done = subprocess.run(
            ["bash", "-o", "pipefail", "-c", command], cwd=self.folder, env=self.env, text=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            timeout=3 * TIMEOUT_S, check=False, **as_user(CLIENT_USER),
        )  # fmt: skip
        return done.returncode, done.stdout


class Site:
    def __init__(self, folder, *, installation, reader=InstalledReader):
        self._reader = reader
        self.folder = folder_of("root", folder)
        self.master, self.http = (f"127.0.0.1:{port}" for port in quiet_ports(1)[0])
        self.env = {
            **CALM,
            **index_settings(),
            "PATH": f"{installation}/bin:/usr/local/bin:/usr/bin:/bin",
            "LANG": "C.UTF-8",
            "TITAN_MASTERS": self.master,
        }
        self._services = contextlib.ExitStack()

    @contextlib.contextmanager
    def running(self):
        with self._services:
            self._start("master", "--tls", "--listen", self.master, "--http", self.http)
            self._admin = self.reader("admin")
            login = f"titan login {self.master} --token {self._token('admin')} --username ada"
            self._admin.check(login, None, where="login")
            self.add_worker("worker-1")
            yield self

    def add_worker(self, name, *options):
        self._start(
            "worker", "--masters", self.master, "--name", name, "--slots", "4", *options,
            "--service-ports", _service_ports(), *NO_ENGINE, token=self._token("worker"), name=name,
        )  # fmt: skip
        online = f"…\n…{name} …online…\n…"
        self._admin.check("titan workers list", online, where=f"waiting for {name}")

    def reader(self, name, **variables):
        """Return a reader in a new folder, who is logged in as the administrator."""
        home = folder_of(CLIENT_USER, self.folder / "home")
        places = {
            "127.0.0.1:9090": self.master,
            "127.0.0.1:9080": self.http,
            "/mnt/": f"{folder_of(STAND_INS['titan'], self.folder / 'mnt')}/",
        }
        env = {**self.env, "HOME": str(home), **variables}
        return self._reader(folder_of(CLIENT_USER, home / name), env=env, places=places)

    def _start(self, kind, *options, token="", name="master"):
        data = self.folder / name
        install = ["titan", "install", "--dry-run", kind, *options, "--data", data]
        unit = subprocess.check_output(install, env=self.env, text=True)
        settings = dict(re.findall(r"(?m)^(\w+)=(.*)", unit))
        user = STAND_INS.get(settings.get("User"), "root")
        words = shlex.split(settings["ExecStart"].replace("$TITAN_OPTIONS", ""))
        with (self.folder / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(
                [STAND_INS[word] if word == "titan-job" else word for word in words],
                cwd=folder_of(user, data), env={**self.env, "TITAN_TOKEN": token},
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, **as_user(user),
            )  # fmt: skip
        self._services.callback(process.wait, TIMEOUT_S)
        self._services.callback(process.send_signal, signal.SIGINT)

    def _token(self, role):
        log, deadline = self.folder / "master.log", time.monotonic() + TIMEOUT_S
        while not (found := re.search(rf"titan-join-{role}\S+", log.read_text())):
            assert time.monotonic() < deadline, log.read_text()
            time.sleep(0.1)
        return found[0]
