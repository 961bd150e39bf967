"""The Debian package on throw-away machines, upgraded from 0.3.0 while its services run."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.cluster.test_upgrade import LATEST, RELEASE_0_3
from tests.integrations.machines import ROOT, Machine
from titan import __version__

pytestmark = pytest.mark.timeout(1800)
WAIT = "echo $$ >> ~/started; until test -e /go; do sleep 0.2; done"


@pytest.fixture(scope="module")
def released(request: pytest.FixtureRequest) -> Path:
    """The package of a release, by default 0.3.0, as its own tool builds it. It stays in `build/`."""
    commit = getattr(request, "param", RELEASE_0_3)
    folder = ROOT / "build/releases" / f"{commit}-deb"
    if not any(folder.glob("dist/*.deb")):
        folder.mkdir(parents=True, exist_ok=True)
        sources = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
        subprocess.run(["tar", "-x"], input=sources, cwd=folder, check=True)
        build = [sys.executable, "-m", "tools.build_deb"]
        subprocess.run(build, cwd=folder, env={**os.environ, "PIP_USE_PEP517": "1"}, check=True)
    return next(folder.glob("dist/*.deb"))


@pytest.fixture
def host(machine: Callable[..., Machine], dist: Path, released: Path) -> Machine:
    made = machine("m1")
    made.boot_systemd()
    made.environment["TITAN_MASTERS"] = "127.0.0.1:9090"  # never an embedded cluster
    made.put(next(dist.glob("*.deb")), "/new.deb")
    made.put(released, "/old.deb")
    return made


def add_package(host: Machine) -> None:
    """As an operator adds an extra that the package lacks, or a library for jobs."""
    files = {
        "added.py": "import sys\ndef main(): print(sys.prefix)\n",
        "added-1.dist-info/METADATA": "Metadata-Version: 2.1\nName: added\nVersion: 1\n",
        "added-1.dist-info/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        "added-1.dist-info/entry_points.txt": "[console_scripts]\nadded = added:main\n",
        "added-1.dist-info/RECORD": "",
    }
    with zipfile.ZipFile(host.path("/added-1-py3-none-any.whl"), "w") as wheel:
        for name, text in files.items():
            wheel.writestr(name, text)
    host.run("/opt/titan/bin/pip install --no-index /added-1-py3-none-any.whl")


def pipeline(host: Machine, name: str, **job: str) -> str:
    definition = {"name": name, "project": False, "jobs": [{"id": "a", "retries": 0, **job}]}
    host.path(f"/root/{name}.yaml").write_text(json.dumps(definition))
    return f"/root/{name}.yaml"


def pids(host: Machine) -> str:
    return host.run("cat /run/fake-systemd/titan-node.pid /run/fake-systemd/titan-worker.pid")


def environment_of(host: Machine, service: str) -> Path:
    words = host.run(f"cat /proc/$(cat /run/fake-systemd/{service}.pid)/cmdline").split("\0")
    return Path(words[0]).parents[1]


def newest(host: Machine) -> Path:
    return Path(host.run("readlink -f /usr/bin/titan").strip()).parents[1]


def identities(host: Machine) -> tuple[str, list[str]]:
    cluster = json.loads(host.until("titan cluster status --json"))["cluster_id"]
    return cluster, [one["id"] for one in json.loads(host.run("titan workers --json"))]


def test_an_upgrade_keeps_data_jobs_and_extras_and_restarts_in_the_operators_order(
    host: Machine,
) -> None:
    host.run("dpkg -i /old.deb; echo OTEL_SERVICE_NAME=m1 >> /etc/default/titan-node")
    add_package(host)
    host.run("systemctl enable --now titan-node titan-worker")
    host.run(f"titan deploy {pipeline(host, 'wait', command=WAIT)}")
    started = host.until("cat /var/lib/titan-job/started")
    before, processes = identities(host), pids(host)

    host.run("dpkg -i /new.deb")  # fails if it asks about the edited settings
    assert pids(host) == processes
    assert host.run("titan --version").split()[-1] == __version__
    assert host.run(f"{newest(host)}/bin/added").strip() == str(newest(host))
    host.run(f"{newest(host)}/bin/python -c 'import apprise, lightkube, paramiko, s3fs'")
    host.run("test /var/lib/titan-node -ef /var/lib/titan/node")

    host.run("systemctl restart titan-node")
    assert environment_of(host, "titan-node") == newest(host)
    assert environment_of(host, "titan-worker") == Path("/opt/titan")
    # The old worker is refused until it restarts, but its files are whole.
    host.run("test -d /opt/titan/lib/python3*/site-packages/titan")
    host.run("systemctl restart titan-worker")
    assert environment_of(host, "titan-worker") == newest(host)
    host.run("touch /go; titan wait wait")
    assert host.run("cat /var/lib/titan-job/started") == started
    assert identities(host) == before

    host.run("titan install master; titan install worker")
    host.run("grep OTEL_SERVICE_NAME=m1 /etc/default/titan-node; titan run -- true")
    assert identities(host) == before

    running = newest(host)
    host.run("dpkg -i /new.deb")
    assert set(host.run("ls -d /opt/titan/builds/*/venv").split()) == {
        str(running),
        str(newest(host)),
    }
    assert host.run("/opt/titan/bin/python -c 'import added; added.main()'").strip() == str(
        newest(host)
    )
    host.run("test ! -e /opt/titan/lib; dpkg --purge titan-cluster; test ! -e /opt/titan")
    host.run('test -n "$(ls /var/lib/titan-node/)"')


def test_units_of_an_old_install_command_follow_an_upgrade(host: Machine) -> None:
    host.run("dpkg -i /old.deb; titan install node; titan install worker")
    host.run(f"titan run {pipeline(host, 'first', command='true')}")
    before = identities(host)
    host.run("systemctl stop titan-worker titan-node")
    host.run("dpkg -i /new.deb; systemctl start titan-node titan-worker")
    for service in ("titan-node", "titan-worker"):
        assert environment_of(host, service) == newest(host) != Path("/opt/titan")
    assert identities(host) == before


@pytest.mark.parametrize("released", [LATEST], indirect=True, ids=["0.7.0"])
def test_units_of_the_released_install_command_follow_an_upgrade_and_a_rollback(
    host: Machine,
) -> None:
    host.run("dpkg -i /old.deb; titan install node; titan install worker")
    host.run(f"titan run {pipeline(host, 'first', command='true')}")
    before = identities(host)
    host.run("titan cluster upgrade; dpkg -i /new.deb")
    for service in ("titan-node", "titan-worker"):
        host.run(f"systemctl restart {service}")
        assert environment_of(host, service) == newest(host) != Path("/opt/titan")
    assert identities(host) == before
    host.run("systemctl stop titan-worker titan-node")
    host.run("dpkg -i /old.deb; systemctl start titan-node titan-worker")
    assert host.run("titan --version").split()[-1] == "0.7.0"
    assert environment_of(host, "titan-node") == newest(host)
    assert identities(host) == before


def test_a_worker_that_shares_the_masters_user_takes_new_options_and_can_separate(
    host: Machine,
) -> None:
    host.run("mkdir -p /var/lib/titan/worker; dpkg -i /old.deb; chown titan: /var/lib/titan/worker")
    host.run("systemctl enable --now titan-node titan-worker")
    host.until("titan workers --json | grep online")
    before = identities(host)

    host.run("mkdir /var/lib/titan-node; touch /var/lib/titan-node/stale")
    assert host.attempt("dpkg -i /new.deb").returncode  # which of the two is the master's?
    assert host.run("titan --version").split()[-1] == "0.3.0"
    host.run("rm /var/lib/titan-node/stale; dpkg -i /new.deb; systemctl restart titan-node")

    host.run("titan install worker --tag NEW")
    host.run("titan run --worker-tags NEW -- sh -c 'test $(id -un) = titan'")
    assert identities(host) == before
    host.run("titan install --separate-users worker")
    host.run("titan run -- sh -c 'test $(id -un) = titan-job'")
    assert identities(host) == before
