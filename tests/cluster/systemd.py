"""`systemctl` and `journalctl` of a machine in a test: services are processes, started as their units say.

Run as either of them. Knows what `titan install` and the Debian package need: `Type=notify`, `User`,
drop-ins and environment files. With `XDG_CONFIG_HOME` and `XDG_DATA_HOME`, its machine lies below these and
has the units of a person. Otherwise it is the systemd of a throw-away machine, and has the system's.
"""

from __future__ import annotations

import contextlib
import os
import pwd
import shlex
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

WAIT_S = 120.0
IS_SYSTEM = "XDG_DATA_HOME" not in os.environ
SYSTEM_STATE = "/run/fake-systemd"  # only a throw-away machine has it


def main() -> int:
    words = [word for word in sys.argv[1:] if not word.startswith("-")]
    if Path(sys.argv[0]).name == "journalctl":
        sys.stdout.write(_log(words[0]).read_text())
        return 0
    order, *names = words
    if order == "is-active":
        return 0 if _is_active(names[0]) else 3
    for name in names:
        if order == "try-restart" and _is_active(name):
            subprocess.run([sys.argv[0], "restart", name], check=True)
        if order in ("stop", "restart") or (order == "disable" and "--now" in sys.argv):
            by = _unit(name).get("RestartKillSignal") if order == "restart" else None
            stop(_log(name).with_suffix(".pid"), by=signal.Signals[by or "SIGTERM"])
        is_wanted = order in ("start", "restart") or (order == "enable" and "--now" in sys.argv)
        if is_wanted and not _is_active(name):
            _start(name)
    return 0


def _log(name: str) -> Path:
    return Path(os.environ.get("XDG_DATA_HOME", SYSTEM_STATE), f"{name}.log")


def _is_active(name: str) -> bool:
    note = _log(name).with_suffix(".pid")
    return note.exists() and _is_alive(int(note.read_text()))


def stop(note: Path, *, by: signal.Signals = signal.SIGTERM) -> None:
    """End the service whose process the file names, and wait until it has ended."""
    if not note.exists():
        return
    process = int(note.read_text())
    note.unlink()
    try:
        os.kill(process, by)
    except ProcessLookupError:
        return
    deadline = time.monotonic() + WAIT_S
    while _is_alive(process):
        assert time.monotonic() < deadline, f"{note.stem} does not stop"
        time.sleep(0.02)


def _is_alive(process: int) -> bool:
    try:
        return Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def _lines(name: str) -> list[tuple[str, str]]:
    """The settings of the unit and of its drop-ins, in order."""
    folders = [Path("/etc/systemd/system"), Path("/lib/systemd/system")]
    if not IS_SYSTEM:
        folders = [Path(os.environ["XDG_CONFIG_HOME"], "systemd/user")]
    unit = next(file for folder in folders if (file := folder / f"{name}.service").exists())
    return _assignments(unit, *sorted(folders[0].glob(f"{name}.service.d/*.conf")))


def _assignments(*files: Path) -> list[tuple[str, str]]:
    lines = [line for file in files if file.is_file() for line in file.read_text().splitlines()]
    return [line.partition("=")[::2] for line in lines if "=" in line and line[0] != "#"]


def _unit(name: str) -> dict[str, str]:
    return dict(_lines(name))


def _start(name: str) -> None:
    said = _unit(name)
    files = [Path(file[1:]) for key, file in _lines(name) if key == "EnvironmentFile"]
    settings = {key: value.strip('"') for key, value in _assignments(*files)}
    line = said["ExecStart"].replace(" $TITAN_OPTIONS", f" {settings.get('TITAN_OPTIONS', '')}")
    command = shlex.split(line.replace("%%", "%").replace("$$", "$"))
    env, as_user = dict(os.environ), {}
    if IS_SYSTEM:
        user = pwd.getpwnam(said["User"])
        env = {"PATH": "/usr/local/bin:/usr/bin:/bin", "HOME": user.pw_dir, "USER": user.pw_name}
        env |= dict(_assignments(Path(SYSTEM_STATE, "environment")))
        as_user = {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": [], "cwd": "/"}
    else:
        assert command[:3] == [sys.executable, "-m", "titan"], command
        command = ["titan", *command[3:]]  # the machine's own, which is a fork
    heard = _log(name).with_suffix(".notify")
    heard.unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as ready, _log(name).open("ab") as log:
        ready.bind(str(heard))
        heard.chmod(0o777)
        ready.settimeout(0.2)
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True,
            env={**env, **settings, "NOTIFY_SOCKET": str(heard)}, **as_user,
        )  # fmt: skip
        _log(name).with_suffix(".pid").write_text(str(process.pid))
        deadline = time.monotonic() + WAIT_S
        while time.monotonic() < deadline:
            with contextlib.suppress(TimeoutError):
                if b"READY=1" in ready.recv(4096):
                    return
            assert process.poll() is None, f"{name} has ended:\n{_log(name).read_text()[-2000:]}"
        raise TimeoutError(f"{name} is not ready")


if __name__ == "__main__":
    sys.exit(main())
