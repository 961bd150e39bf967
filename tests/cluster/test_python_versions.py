"""A client with another minor version of Python than the worker's can submit calls.

`TITAN_TEST_CLIENTS` lists interpreters that have Titan installed, as in `make test-oldest`. Without it, the
client only claims a version, which no worker can provide.
"""

import asyncio
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.test_safe_cluster import machines as _machines
from titan.calls.python_version import OtherPython
from titan.cli.local import LocalCluster, quiet_ports
from titan.cli.servers.up import wait_ready
from titan.spec.call_marks import CALLER_VARIABLE

machines = _machines
pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600)]

CLIENTS = os.environ.get("TITAN_TEST_CLIENTS", "").split()
PRETEND = """
from titan.calls import by_value
if __name__ == "__main__":
    by_value.PYTHON, by_value.INVOKE = "cpython 3.99", "a call of cpython 3.99"
"""
MODULE = """
import dataclasses, pathlib, sys
from titan.sdk import step, task

@dataclasses.dataclass
class Place:
    path: pathlib.Path

def minor(*_):
    return sys.version_info.minor

@task
def echo(value):
    return value, minor()

@task
def nested():
    return echo.submit(1).result()

@task
def stepped():
    return step("minor", minor)

@task
def closure():
    return lambda: 7
"""
PROGRAM = """
import pathlib, sys
from titan.integrations.futures import TitanExecutor
from titan.sdk import TitanClient, task
expected = int(sys.argv[1])
import work

@task
def square(x):
    return x * x

overlapping = work.echo.options(calls_per_process=4)
place = work.Place(pathlib.Path("a"))
assert work.echo.submit(place).result() == (place, expected)
assert work.nested.submit().result() == (1, expected)
assert work.echo.options(isolated=True).submit(2).result() == (2, expected)
assert work.echo.options(cache="1h").submit(sys.version).result() == (sys.version, expected)
assert work.echo.options(environment="auto").submit(3).result() == (3, expected)
assert overlapping.submit(4).result() == (4, expected)
with TitanExecutor() as executor:
    assert executor.submit(work.minor).result() == expected
with TitanExecutor(initializer=work.minor) as executor:
    assert (executor.submit(work.minor).exception() is None) == (sys.argv[2] == "with code")

with TitanExecutor(initializer=work.minor, serializer="pickle") as executor:
    assert executor.submit(work.minor).exception() is None

with_code = [
    square.options(retries=2).submit(3),
    square.options(serializer="cloudpickle").submit(3),
    overlapping.submit(lambda: 7),
    work.closure.submit(),
]
if sys.argv[2] == "with code":
    first, second, (argument, _), result = (future.result() for future in with_code)
    assert (first, second, argument(), result()) == (9, 9, 7, 7)
else:
    for future in with_code:
        assert "module" in str(future.exception()), future.exception()
        job = TitanClient().jobs.get(future.job_id, run=future.run_id)
        assert [attempt.cause for attempt in job.history] == ["call_failed"]
    for remedy in ("uv python install", "serializer='pickle'"):
        assert remedy in str(with_code[0].exception())
"""
CLIENT_IN_CALLS = """
import work
from titan.sdk import task

@task(serializer="pickle")
def in_script():
    return 5

if __name__ == "__main__":
    print(work.nested.submit().result()[1], work.stepped.submit().result())
    print(in_script.submit().result())
"""


def minor_of(python):
    return int(subprocess.check_output([python, "-c", "import sys; print(sys.version_info[1])"]))


def worker_variables(tmp_path, *, is_provided):
    (programs := tmp_path / "bin").mkdir()
    (programs / "sh").symlink_to(shutil.which("sh"))
    for python in CLIENTS if is_provided else ():
        (programs / f"python3.{minor_of(python)}").symlink_to(Path(python).resolve())
    settings = {"UV_PYTHON_DOWNLOADS": "never", "UV_PYTHON_INSTALL_DIR": str(tmp_path / "none")}
    # msgspec comes from uv's index, as for the clients. That of pip may serve only one Python.
    settings |= {"PIP_CONFIG_FILE": os.devnull, "PIP_FIND_LINKS": ""}
    return {"PATH": str(programs), **settings}


@pytest.mark.parametrize("is_provided", [False, True] if CLIENTS else [False])
def test_a_call_gets_its_callers_version_or_goes_by_name(is_provided, tmp_path):
    (project := tmp_path / "project").mkdir()
    (project / "pyproject.toml").write_text('[project]\nname = "work"\nversion = "1"\n')
    (project / "work.py").write_text(MODULE)
    (project / "main.py").write_text(PROGRAM if CLIENTS else PRETEND + PROGRAM)
    variables = worker_variables(tmp_path, is_provided=is_provided)
    cluster = LocalCluster(tmp_path / "data", masters=1, workers=1, slots=2, ports=quiet_ports(1))
    cluster.workers[0] = cluster.workers[0].with_options(env=variables)
    env = {**os.environ, "TITAN_MASTERS": cluster.addresses[0]}
    cluster.start()
    try:
        asyncio.run(wait_ready(cluster, stop=asyncio.Event()))
        for python in CLIENTS or [sys.executable]:
            minor = minor_of(python if is_provided else sys.executable)
            mode = "with code" if CLIENTS and minor == minor_of(python) else "by name"
            argv = [python, "main.py", str(minor), mode]
            subprocess.run(argv, cwd=project, env=env, check=True)
    finally:
        cluster.stop()


async def test_calls_use_the_client_under_tls_and_print_no_notes(machines, tmp_path):
    machines.env |= worker_variables(tmp_path, is_provided=True)
    _, address = await machines.found()
    (project := tmp_path / "project").mkdir()
    (project / "work.py").write_text(MODULE)
    (project / "main.py").write_text(CLIENT_IN_CALLS if CLIENTS else PRETEND + CLIENT_IN_CALLS)
    env = {**machines.env, "TITAN_MASTERS": address}
    for python in CLIENTS or [sys.executable]:
        done = await asyncio.to_thread(
            subprocess.run,
            [python, "main.py"],
            cwd=project,
            env=env,
            capture_output=True,
            text=True,
        )
        minor = minor_of(python)
        assert (done.stderr, done.stdout) == ("", f"{minor} {minor}\n5\n")


def test_a_job_that_chose_its_python_is_not_told_to_install_one(monkeypatch):
    monkeypatch.delenv(CALLER_VARIABLE, raising=False)
    advice = str(OtherPython("cpython 3.99"))
    assert ("uv python install" in advice, ".python-version" in advice) == (False, True)
