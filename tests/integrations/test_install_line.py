"""From machines that have only Python to a first job, across network namespaces."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.integrations.machines import Machine
from tools.build_deb import WHEELS, said

pytestmark = pytest.mark.timeout(3000)
FOLDER = " --wheels /mnt/wheels"
ANN = {"user": "1000:1000", "env": {"HOME": "/home/ann", "USER": "ann"}}
BOB = {"user": "1001:1001", "env": {"HOME": "/home/bob", "USER": "bob"}}
TITAN = "~/.local/bin/titan"


def lines_in(text: str) -> list[str]:
    return re.findall(r"(?:sudo )?python3 -I -c [^\r\n]*", text)


def test_eight_commands_give_three_masters_two_workers_tls_and_a_job(  # noqa: PLR0915 - one cluster
    machine: Callable[..., Machine], dist: Path, tmp_path: Path
) -> None:
    package = next(dist.glob("*.deb"))
    said("dpkg-deb", "--extract", str(package), str(tmp_path / "package"))
    wheels = tmp_path / f"package{WHEELS}"
    next(wheels.glob("titan_cluster-*")).unlink()  # Titan itself must come from the master
    switch = machine("switch")
    switch.ip("link add lan up type bridge")
    hosts = m1, m2, m3, m4, m5, laptop = [
        machine(name) for name in ("m1", "m2", "m3", "m4", "m5", "laptop")
    ]
    for number, host in enumerate(hosts, 1):
        host.plug(switch, address=f"10.0.0.{number}")
        host.boot_systemd()
        host.put(wheels, "/mnt/wheels")  # as if it were a shared folder
    m1.put(package, "/titan.deb")
    laptop.run("useradd --create-home --uid 1000 ann")

    m1.run("sudo dpkg -i /titan.deb")
    master, worker, admin = lines_in(
        m1.on_terminal("sudo titan install master --listen 10.0.0.1:9090 --http 10.0.0.1:9080")
    )
    m2.run(master + FOLDER)
    m3.run(master + FOLDER)
    m4.run(worker + FOLDER)
    m5.run(f"{worker}{FOLDER} --tag last")
    laptop.run(admin + FOLDER, **ANN)
    user = laptop.run(f"{TITAN} run --masters 10.0.0.1:9090 -- id -un", **ANN)

    assert user.strip() == "titan-job"
    laptop.environment["TITAN_MASTERS"] = "10.0.0.1:9090,10.0.0.2:9090"
    masters = json.loads(laptop.run(f"{TITAN} cluster status --json", **ANN))["masters"]
    assert sorted(one["role"] for one in masters) == ["follower", "follower", "leader"]
    assert json.loads(laptop.run(f"{TITAN} whoami --json", **ANN))["is_safe"]
    assert laptop.run(f"{TITAN} run --worker-tags last -- hostname", **ANN).strip() == "m5"
    m2.run("/opt/titan/bin/python -c 'import apprise, s3fs'")  # the first master's extras

    # A line never takes over a machine that has joined, and a refused one leaves no service.
    unit = m2.run("cat /etc/systemd/system/titan-node.service")
    assert m2.attempt(master + FOLDER).returncode
    assert m2.run("cat /etc/systemd/system/titan-node.service") == unit
    laptop.environment |= ANN["env"]
    (once,) = lines_in(laptop.on_terminal(f"{TITAN} tokens create worker"))
    m1.run(once)  # with the package's own Titan
    assert m1.run("ls /opt/titan/builds").count("\n") == 1
    assert m2.attempt(once).returncode
    m2.run('! systemctl is-active titan-worker && test -z "$(ls -A /var/lib/titan-worker)"')
    (expired,) = lines_in(laptop.on_terminal(f"{TITAN} tokens create master --ttl 1ms"))
    assert m4.attempt(expired).returncode
    m4.run('! systemctl is-active titan-node && test -z "$(ls -A /var/lib/titan-node)"')

    # An invited user's dependencies come from the index that pip is set to.
    for wheel in wheels.iterdir():
        project = wheel.name.partition("-")[0].replace("_", "-").lower()
        m3.put(wheel, f"/srv/simple/{project}/{wheel.name}")
    m3.run("python3 -m http.server 8000 >/dev/null 2>&1 &")
    m3.until("grep -q :1F40 /proc/net/tcp /proc/net/tcp6")
    laptop.path("/etc/pip.conf").write_text("[global]\nindex-url = http://10.0.0.3:8000/simple\n")
    laptop.run("useradd --create-home --uid 1001 bob")
    (invitation,) = lines_in(laptop.on_terminal(f"{TITAN} users invite bob"))
    laptop.run(invitation, **BOB)
    assert json.loads(laptop.run(f"{TITAN} whoami --json", **BOB))["name"] == "bob"

    # The first lines outlive a restart of their master, and workers outlive that master.
    m1.run("systemctl restart titan-node")
    m2.run(worker)
    (without_token, *_) = lines_in(m1.run("journalctl -u titan-node"))
    m4.run(f"sudo {without_token}")
    m1.run("systemctl stop titan-node")
    m5.run("systemctl restart titan-worker")
    assert laptop.run(f"{TITAN} run --worker-tags last -- hostname", **ANN).strip() == "m5"
