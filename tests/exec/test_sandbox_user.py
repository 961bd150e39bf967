"""The host user of sandboxed jobs under `--run-as`."""

import asyncio
import os
import pwd
import tempfile
from pathlib import Path

import pytest

from tests.exec.engines import needs_bubblewrap
from tests.exec.other_users import needs_open_checkout
from tests.exec.running import log_text, result
from tests.exec.support import order, until
from tests.exec.wheels import make_wheel, offline
from titan.cli.local import quiet_ports
from titan.spec.service import HealthSpec

PYTHON = "/usr/bin/python3"  # the one that runs the tests may be in root's home directory
SANDBOX = {"isolation": "sandbox", "python": PYTHON}
pytestmark = [
    needs_bubblewrap,
    pytest.mark.timeout(120),
    pytest.mark.skipif(
        os.geteuid() != 0 or not Path(PYTHON).exists(), reason=f"needs root and {PYTHON}"
    ),
]


@pytest.fixture
def folder():
    umask = os.umask(0o022)  # the worker changes it
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        Path(name).chmod(0o755)  # pytest's own folders are closed to others
        Path(name, "shown").mkdir()
        Path(name, "shown/key").touch(0o640)
        yield Path(name)
    os.umask(umask)


@needs_open_checkout
async def test_jobs_and_health_checks_cannot_read_the_files_of_root(folder, master, start):
    running = await start(run_as="nobody", data_dir=folder / "w", sandbox_binds=(folder / "shown",))
    denied = f"test -e {folder}/shown/key && ! test -r {folder}/shown/key".encode()
    works = b" && touch a /tmp/b && echo 7 > $TITAN_OUTPUT && id -un > /dev/stderr"
    master.say(order(1, shell=denied + works, **SANDBOX))
    assert ((await result(master, 1)).exit_code, log_text(running, 1)) == (0, "nobody\n")

    health = HealthSpec(kind="command", shell=denied + b" && test -e up")
    service = {"type": "service", "health": health, "port": quiet_ports(1)[0][0]}
    master.say(order(2, shell=b"touch up; sleep 1000", **service, **SANDBOX))
    await until(
        lambda: any(one.health == "healthy" for one in master.health), last=lambda: master.health
    )
    (made,) = running.data.glob("work/*/cwd/up")
    assert made.stat().st_uid not in {one.pw_uid for one in pwd.getpwall()}


async def test_a_sandbox_that_needs_root_keeps_it_with_a_warning(
    folder, master, start, tmp_path, caplog
):
    (tmp_path / "data").touch()
    tmp_path.chmod(0o700)
    await start(run_as="nobody", data_dir=folder / "w", sandbox_binds=(tmp_path / "data",))
    assert "sandboxed jobs run as root" in caplog.text
    master.say(order(1, shell=f"cat {tmp_path}/data".encode(), **SANDBOX))
    assert (await result(master, 1)).exit_code == 0


async def test_the_container_engine_always_runs_as_the_worker(folder, master, start):
    engine = folder / "engine"
    engine.write_text("""#!/bin/sh\necho '[{"Id": "0"}]'\ntest "$(id -u)" = 0\n""")
    engine.chmod(0o755)
    await start(run_as="nobody", data_dir=folder / "w", container_engine=str(engine))
    master.say(order(1, shell=b"true", isolation="container", image="any"))
    assert (await result(master, 1)).exit_code == 0


async def test_a_sandboxed_job_can_use_and_change_its_python_environment(folder, master, start):
    check = await asyncio.create_subprocess_exec(PYTHON, "-c", "import ensurepip")
    if await check.wait():
        pytest.skip("apt-get install python3-venv")
    make_wheel(folder / "wheels", "titan_tiny")
    running = await start(run_as="nobody", data_dir=folder / "w")
    needs = {"requirements": ("titan_tiny",), "env": offline(folder / "wheels")}
    shell = b"python -c 'import titan_tiny' && touch $VIRTUAL_ENV/mine"
    master.say(order(1, shell=shell, **needs, **SANDBOX))
    ended = await until(lambda: master.result(1), timeout_s=100)
    assert ended.exit_code == 0, (ended, log_text(running, 1))
