"""Builds a package for Debian: dist/titan-cluster_VERSION_ARCH.deb, for the Python of this system.

make deb

The package holds wheels of Titan and of all that it runs on, so installing it needs no network. It makes a
virtual environment in /opt/titan, the users `titan` and `titan-job`, and two services that are not enabled.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

from titan import __version__
from titan.cli.servers.service_users import JOB_USER, MASTER_USER, WORKER_USER
from titan.cli.servers.systemd_units import NODE, WORKER, Service, unit

ROOT: Final = Path(__file__).parents[1]
BUILD: Final = ROOT / "build/deb"
HOME: Final = "/opt/titan"
WHEELS: Final = "/usr/share/titan/wheels"
DRAIN_S: Final = 60
WORKER_DATA: Final = "/var/lib/titan-worker"  # jobs cannot enter the master's /var/lib/titan
SHARED_USER_DATA: Final = "/var/lib/titan/worker"  # of packages that ran everything as `titan`
SHARED_USER_UNIT: Final = "/etc/systemd/system/titan-worker.service.d/00-shared-user.conf"

CONTROL: Final = """\
Package: titan-cluster
Version: {version}
Architecture: {architecture}
Maintainer: The Titan maintainers <titan@localhost>
Depends: python3 (>= {python}), python3 (<< {next_python}), python3-venv, adduser
Suggests: bubblewrap, podman
Section: admin
Priority: optional
Description: runs pipelines on your own machines
 Masters keep everything in one replicated log, workers run scripts, functions,
 containers and services; a run goes on when machines fail.
"""
POSTINST: Final = f"""\
#!/bin/sh
set -e
umask 022
if [ "$1" = configure ]; then
    getent passwd titan >/dev/null || \\
        adduser --system --group --home /var/lib/titan --no-create-home --quiet titan
    install -d -o titan -g titan -m 750 /var/lib/titan
    if ! getent passwd {JOB_USER} >/dev/null; then
        adduser --system --group --home /var/lib/{JOB_USER} --shell /bin/sh --quiet {JOB_USER}
        for gpu in video render; do
            if getent group $gpu >/dev/null; then adduser --quiet {JOB_USER} $gpu; fi
        done
    fi
    # An upgrade keeps the user of existing jobs, which may depend on its files.
    if [ -n "$2" ] && dpkg --compare-versions "$2" lt 0.3.0 || [ -d {SHARED_USER_DATA} ]; then
        install -D -m 644 /usr/share/titan/shared-user.conf {SHARED_USER_UNIT}
        echo "jobs still run as the master's user; to change that, run titan-separate-users" >&2
    fi
    /usr/bin/python3 -m venv --clear {HOME}
    {HOME}/bin/pip install --quiet --disable-pip-version-check \\
        --no-index --find-links {WHEELS} titan-cluster
    if [ -d /run/systemd/system ]; then
        systemctl daemon-reload
        systemctl try-restart titan-node
        # An older worker cannot hand over its jobs, and the restart signal would skip its drain.
        if dpkg --compare-versions "$2" lt-nl 0.3.0 && systemctl is-active --quiet titan-worker; then
            systemctl stop titan-worker
            systemctl start titan-worker
        else
            systemctl try-restart titan-worker
        fi
    fi
fi
"""
SHARED_USER: Final = f"""\
# Jobs run as the master's user. titan-separate-users removes this file.
[Service]
User={MASTER_USER}
ExecStart=
ExecStart={HOME}/bin/titan worker --data {SHARED_USER_DATA} --drain-timeout {DRAIN_S} $TITAN_OPTIONS
"""
SEPARATE_USERS: Final = f"""\
#!/bin/sh
# Moves an upgraded worker to the users of a new install. Stops the worker meanwhile.
set -e
was_active=
if [ -d /run/systemd/system ] && systemctl is-active --quiet titan-worker; then
    was_active=yes
    systemctl stop titan-worker
fi
if [ -d {SHARED_USER_DATA} ]; then
    mv --no-target-directory {SHARED_USER_DATA} {WORKER_DATA}
    rm -rf {WORKER_DATA}/environments  # they contain their old path, and are rebuilt on demand
    chown --recursive --no-dereference {WORKER_USER}: {WORKER_DATA}/
fi
rm -f {SHARED_USER_UNIT}
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
if [ -n "$was_active" ]; then systemctl start titan-worker; fi
echo "jobs now run as {JOB_USER}"
"""
PRERM: Final = """\
#!/bin/sh
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
    systemctl disable --now titan-worker titan-node
fi
"""
POSTRM: Final = f"""\
#!/bin/sh
set -e
case "$1" in remove|purge) rm -rf {HOME} ;; esac
if [ "$1" = purge ]; then rm -f {SHARED_USER_UNIT}; fi
if [ "$1" = purge ] && [ -d /var/lib/titan ]; then
    echo "data stays in /var/lib/titan and {WORKER_DATA}" >&2
fi
"""
DEFAULTS: Final = {
    NODE: "# Options of `titan master`; then: systemctl enable --now titan-node\n"
    'TITAN_OPTIONS="--listen 127.0.0.1:9090 --http 127.0.0.1:9080"\n',
    WORKER: "# Options of `titan worker`; then: systemctl enable --now titan-worker\n"
    'TITAN_OPTIONS="--masters 127.0.0.1:9090"\n'
    "# By which it joins a safe cluster, once:\n#TITAN_TOKEN=titan-join-worker-…\n",
}


def main() -> None:
    """Build it and say where it is."""
    made = build(ROOT, into=ROOT / "dist").relative_to(ROOT)
    print(f"{made}: sudo apt install ./{made}")


def build(titan: Path, *, into: Path) -> Path:
    """The package of `titan`, a source tree or a wheel."""
    if shutil.which("dpkg-deb") is None:
        sys.exit("error: there is no dpkg-deb\nhint: this needs Debian or Ubuntu")
    shutil.rmtree(BUILD, ignore_errors=True)
    python = said("/usr/bin/python3", "-c", "import sys; print('%d.%d' % sys.version_info[:2])")
    architecture = said("dpkg", "--print-architecture")
    _gather_wheels(titan, into=BUILD / WHEELS[1:])
    for kind, options in DEFAULTS.items():
        _write(f"lib/systemd/system/titan-{kind}.service", _unit(kind))
        _write(f"etc/default/titan-{kind}", options, mode=0o640)
    _write("usr/share/titan/shared-user.conf", SHARED_USER)
    _write("usr/sbin/titan-separate-users", SEPARATE_USERS, mode=0o755)
    (BUILD / "usr/bin").mkdir(parents=True)
    (BUILD / "usr/bin/titan").symlink_to(f"{HOME}/bin/titan")
    major, minor = python.split(".")
    control = CONTROL.format(
        version=__version__,
        architecture=architecture,
        python=python,
        next_python=f"{major}.{int(minor) + 1}",
    )
    _write("DEBIAN/control", control)
    _write("DEBIAN/conffiles", "".join(f"/etc/default/titan-{kind}\n" for kind in DEFAULTS))
    for name, script in (("postinst", POSTINST), ("prerm", PRERM), ("postrm", POSTRM)):
        _write(f"DEBIAN/{name}", script, mode=0o755)
    made = into / f"titan-cluster_{__version__}_{architecture}.deb"
    made.parent.mkdir(exist_ok=True)
    said("dpkg-deb", "--root-owner-group", "--build", str(BUILD), str(made))
    return made


def _gather_wheels(titan: Path, *, into: Path) -> None:
    """Of Titan and of what it needs, as the system's Python takes them."""
    into.mkdir(parents=True)
    tools = BUILD.parent / "deb-tools"
    if not (tools / "bin/pip").exists():
        said("/usr/bin/python3", "-m", "venv", str(tools))
    # Without --use-pep517, an old pip builds pysyncobj with a `bdist_wheel` command that it lacks.
    wheel = [str(tools / "bin/pip"), "wheel", "--quiet", "--use-pep517", "-w", str(into)]
    said(*wheel, "-c", str(ROOT / "constraints.txt"), str(titan))


def _unit(kind: str) -> str:
    command = [f"{HOME}/bin/titan", kind, "--data"]
    if kind == WORKER:
        command += [WORKER_DATA, "--run-as", JOB_USER, "--drain-timeout", str(DRAIN_S)]
    else:
        command += ["/var/lib/titan/node"]
    text = unit(
        Service(
            kind=kind,
            command=command,
            user=WORKER_USER if kind == WORKER else MASTER_USER,
            environment_file=f"/etc/default/titan-{kind}",
            stop_s=DRAIN_S,
        )
    )
    begins, rest = text.split("ExecStart=")
    line, after = rest.split("\n", 1)
    return f"{begins}ExecStart={line} $TITAN_OPTIONS\n{after}"


def _write(name: str, text: str, *, mode: int = 0o644) -> None:
    path = BUILD / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


def said(*command: str) -> str:
    """The output of a command. Exits with its message if it fails."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"error: {' '.join(command)} failed\n{done.stderr}")
    return done.stdout.strip()


if __name__ == "__main__":
    main()
