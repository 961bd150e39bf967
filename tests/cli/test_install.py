"""`titan install`: units that say what was asked for, and services that tell when they are ready."""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest
from click.testing import CliRunner

from titan.cli.checkup import job_users
from titan.cli.checkup.processes import Process
from titan.cli.local import quiet_ports
from titan.cli.main import cli, run
from titan.cli.servers import install as module
from titan.cli.servers import service_users
from titan.cli.servers.systemd_units import quoted
from titan.cli.tools import join
from titan.errors import UserError


@pytest.fixture
def calls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A machine that systemd runs, and what it was asked."""
    log, tools = tmp_path / "calls", tmp_path / "bin"
    tools.mkdir()
    (tools / "systemctl").write_text(f'#!/bin/sh\necho "$@" >> {log}\n')
    (tools / "systemctl").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tools}:{os.environ['PATH']}")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))
    monkeypatch.setattr(module, "_BOOTED", tmp_path)
    return log


def asked(*words: str) -> str:
    return CliRunner().invoke(cli.at("install"), words, catch_exceptions=False).output


def setting(unit: str, name: str) -> str:
    return next(line.partition("=")[2] for line in unit.splitlines() if line.startswith(f"{name}="))


def test_a_local_master_admits_who_installs_it_and_root_jobs_are_asked_for(
    calls: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SUDO_UID", "1234")
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    data = ("--data", str(tmp_path / "new"))
    assert "--allow-user 1234" in asked("--dry-run", "master", *data)
    for option in (["--tls"], ["--insecure"], ["--listen", "10.0.0.1:9090"]):
        assert "--allow-user" not in asked("--dry-run", "master", *data, *option)
    assert "--run-as root" in asked("--dry-run", "--as", "root", "worker", *data)


def test_a_master_becomes_a_service_that_is_ready_when_it_serves(
    calls: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ((port, http),) = quiet_ports(1)
    assert "titan-node is running" in asked(
        "--user", "node", "--listen", f"127.0.0.1:{port}", "--http", f"127.0.0.1:{http}"
    )
    assert calls.read_text().splitlines() == [
        "--user daemon-reload", "--user enable titan-node", "--user restart titan-node",
    ]  # fmt: skip
    file = tmp_path / "config/systemd/user/titan-node.service"
    if shutil.which("systemd-analyze"):
        checked = subprocess.run(
            ["systemd-analyze", "--user", "verify", file], capture_output=True, text=True, check=False
        )  # fmt: skip
        assert "titan-node.service" not in checked.stderr, checked.stderr

    # Started as systemd does it.
    heard = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    heard.bind(str(tmp_path / "notify"))
    heard.settimeout(20)
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    command = setting(file.read_text(), "ExecStart").removesuffix(" $TITAN_OPTIONS")
    with subprocess.Popen(shlex.split(command)) as process:
        try:
            assert heard.recv(100) == b"STATUS=starts"
            assert heard.recv(100).startswith(b"READY=1\nSTATUS=master 127.0.0.1")
            with urllib.request.urlopen(f"http://127.0.0.1:{http}/healthz") as answer:
                assert answer.status == 200
            process.send_signal(signal.SIGTERM)
            assert heard.recv(100) == b"STOPPING=1"
            assert process.wait(20) == 0
        finally:
            process.kill()
            heard.close()


def test_a_worker_keeps_its_options_and_its_token_stays_out_of_sight(
    calls: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TITAN_MASTERS", "10.0.0.1:9090")
    monkeypatch.chdir(tmp_path)
    words = ("worker", "--tag", "GPU 100%", "--drain-timeout", "120", "--data", "here")
    asked("--user", "--no-start", "--name", "gpu", *words, "--token", "titan-join-worker-x")
    assert calls.read_text() == "--user daemon-reload\n"
    text = (tmp_path / "config/systemd/user/gpu.service").read_text()
    command = shlex.split(setting(text, "ExecStart").replace("%%", "%"))
    assert command[3:] == [
        "worker", "--masters", "10.0.0.1:9090", "--tag", "GPU 100%", "--data",
        str(tmp_path / "here"), "--drain-timeout", "120", "$TITAN_OPTIONS",
    ]  # fmt: skip
    assert int(setting(text, "TimeoutStopSec")) > 125
    assert setting(text, "Restart") == "on-failure"  # `titan workers drain` sends it away for good
    settings = Path(setting(text, "EnvironmentFile").removeprefix("-"))
    assert settings.read_text() == 'TITAN_OPTIONS=""\nTITAN_TOKEN=titan-join-worker-x\n'
    assert settings.stat().st_mode & 0o777 == 0o600


def test_a_reinstall_replaces_options_and_token_and_keeps_other_settings(
    calls: Path, tmp_path: Path
) -> None:
    settings = tmp_path / "config/titan/titan-worker.env"
    settings.parent.mkdir(parents=True)
    before = 'A=1\nTITAN_OPTIONS="--slots 1\n --data /disk"\nTITAN_TOKEN=old\nB=2'
    settings.write_text(before)
    with pytest.raises(UserError):  # it would start over in the default directory
        asked("--user", "worker")
    assert (settings.read_text(), calls.exists()) == (before, False)
    asked("--user", "worker", "--data", str(tmp_path / "disk"), "--token", "new")
    assert settings.read_text() == 'A=1\nB=2\nTITAN_OPTIONS=""\nTITAN_TOKEN=new\n'


def test_nothing_is_written_for_a_service_that_could_not_start(
    calls: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "No such option" in asked("--user", "node", "--foo")
    monkeypatch.setattr(module, "_BOOTED", calls / "nowhere")
    with pytest.raises(UserError, match="systemd is not running on this machine"):
        asked("--user", "node")
    assert not calls.exists()


@pytest.mark.parametrize(
    ("word", "written"),
    [("a/b", "a/b"), ("", '""'), ("50%", '"50%%"'), ("$HOME", '"$$HOME"'), ('"\\\n', '"\\"\\\\\\n"')],
)  # fmt: skip
def test_words_reach_the_service_as_they_were_typed(word: str, written: str) -> None:
    assert quoted(word) == written


def test_new_installs_use_separate_users_and_old_ones_move_on_request(calls, tmp_path, monkeypatch):
    created, given = [], []
    monkeypatch.setenv("SUDO_USER", "ann")
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(shutil, "chown", lambda *_: None)
    monkeypatch.setattr(service_users, "create", created.append)
    monkeypatch.setattr(module.layout, "PACKAGED_UNITS", tmp_path / "no package")
    monkeypatch.setattr(
        service_users, "give", lambda folder, user: given.append((folder.name, user))
    )
    monkeypatch.setattr(
        module,
        "place_of",
        lambda name, is_own: module.Place(
            tmp_path, tmp_path / "env", tmp_path / name, is_own=False
        ),
    )

    def users(*words):
        asked(*words)
        text = (tmp_path / f"titan-{words[-1]}.service").read_text()
        command = setting(text, "ExecStart").removesuffix(" $TITAN_OPTIONS")
        return setting(text, "User"), command.partition(" --run-as ")[2]

    assert users("node") == ("titan", "")
    assert users("worker") == ("root", "titan-job")
    assert created == ["titan", "titan-job"]
    assert users("worker") == ("root", "titan-job")
    assert users("--as", "nobody", "worker") == users("worker") == ("nobody", "")
    assert not given
    assert users("--separate-users", "worker") == ("root", "titan-job")
    assert given == [("titan-worker", "root")]
    assert "stop titan-worker" in calls.read_text()


def test_doctor_reports_jobs_that_can_read_a_masters_data(tmp_path):
    (tmp_path / "tls").mkdir()
    master, worker = Process("master", tmp_path), Process("worker", tmp_path, job_uid=os.getuid())
    (shared,) = job_users.look([master, worker])
    assert (shared.state, "act as an admin" in shared.found) == ("note", True)
    (separate,) = job_users.look([master, worker._replace(job_uid=os.getuid() + 1)])
    assert separate.state == "ok"


def test_a_python_that_needs_the_loaders_path_gets_it_in_services_and_launchers(
    calls: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program = tmp_path / "titan/builds/1/venv/bin/titan"
    program.parent.mkdir(parents=True)
    program.write_text('#!/bin/sh\n[ "$LD_LIBRARY_PATH" = "/a b" ] || exit 127\necho "$@"\n')
    program.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(program))
    monkeypatch.setattr(sys, "prefix", str(program.parents[1]))
    monkeypatch.setenv("LD_LIBRARY_PATH", "/a b")
    monkeypatch.setenv("HOME", str(tmp_path))
    asked("--user", "worker")
    assert 'LD_LIBRARY_PATH="/a b"\n' in (tmp_path / "config/titan/titan-worker.env").read_text()
    for _ in range(2):  # an upgrade replaces it
        assert join._for_user() == tmp_path / ".local/bin/titan"
    assert subprocess.check_output([join._for_user(), "x y"], env={}) == b"x y\n"


def test_a_line_keeps_the_sites_variables_for_its_service(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (file := tmp_path / "settings").write_text("SSL_CERT_FILE=/old\nOWN=1\n")
    monkeypatch.setattr(os, "environ", {"SSL_CERT_FILE": '/a"$b', "CUDA_HOME": "/c", "KEY": "k"})
    module.keep_site_variables(file)
    assert file.read_text() == 'OWN=1\nCUDA_HOME="/c"\nSSL_CERT_FILE="/a\\"\\$b"\n'


@pytest.mark.parametrize(
    ("option", "hint"),
    [("--dry-run", "titan install --dry-run worker"), ("--tags", "titan worker --help")],
)
def test_a_misplaced_option_gets_a_hint_that_works(
    option: str, hint: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["install", "worker", "--slots", "1", option]) == 2
    assert hint in capsys.readouterr().err
