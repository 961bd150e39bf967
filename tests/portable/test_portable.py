"""Titan works without Linux's interfaces. These tests use none themselves, so they also run on macOS."""

import asyncio
import importlib
import json
import os
import pkgutil
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import psutil
import pytest

import titan
from titan.cli.local import MASTER_PORT, LocalCluster, is_free, quiet_ports
from titan.cli.servers.up import wait_ready
from titan.common import system_calls
from titan.sdk import TitanClient, TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

README = (Path(__file__).parents[2] / "README.md").read_text()
EXAMPLES = dict(re.findall(r"```(\w+)\n(.*?)```", README, re.DOTALL))
TIMEOUT_S = 120
# Each process is recognized in another way: by its session, its parent or its environment.
FAMILY = """
import os, subprocess, sys, time

def orphan(argv, options):
    start = f"import subprocess as s; print(s.Popen({argv!r}, stdout=s.DEVNULL, {options}).pid)"
    return int(subprocess.check_output([sys.executable, "-c", start]))

sleep = ["/bin/sleep", "300"]
pids = [
    os.getpid(),
    orphan(sleep, "env={}, process_group=0"),
    orphan([sys.executable, "-c", "import time; time.sleep(300)"], "start_new_session=True"),
]
if sys.argv[2] == "stay":
    pids.append(subprocess.Popen(sleep, env={}, start_new_session=True).pid)
with open(sys.argv[1] + ".part", "w") as file:
    print(*pids, file=file)
os.rename(file.name, sys.argv[1])
time.sleep(300 if sys.argv[2] == "stay" else 0)
"""


def python(*arguments, cwd=None, masters=(), stdin=""):
    env = {name: value for name, value in os.environ.items() if not name.startswith("TITAN_")}
    env |= {"TITAN_MASTERS": ",".join(masters)} if masters else {}
    if cwd is not None:  # On macOS, the path of the temporary folder has a link.
        (link := cwd.with_suffix(".link")).symlink_to(tempfile.gettempdir())
        env["TMPDIR"] = str(link)
    argv = [sys.executable, *map(str, arguments)]
    return subprocess.run(
        argv, cwd=cwd, env=env, input=stdin, capture_output=True, text=True, check=False
    )


def wait_until(condition):
    deadline_s = time.monotonic() + TIMEOUT_S
    while not (found := condition()):
        assert time.monotonic() < deadline_s
        time.sleep(0.1)
    return found


def leader_of(cluster):
    """Return the leader's address, or None during an election."""
    done = python("-m", "titan", "cluster", "status", "--json", masters=cluster.addresses)
    masters = json.loads(done.stdout)["masters"]
    return next((master["address"] for master in masters if master["role"] == "leader"), None)


def is_running(pid):
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def start_family(client, file, then):
    job = TitanJob("family", script_content=FAMILY, args=[str(file), then], retries=0)
    run = client.runs.submit("family", [job])
    wait_until(file.exists)
    return run, [int(word) for word in file.read_text().split()]


@pytest.fixture(scope="module")
def local(tmp_path_factory):
    """Three masters and a worker, in a folder whose path is too long for a socket."""
    data = tmp_path_factory.mktemp("portable") / ("long" * 30)
    cluster = LocalCluster(data, masters=3, workers=1, slots=4, ports=quiet_ports(3))
    try:
        cluster.start()
        asyncio.run(wait_ready(cluster, stop=asyncio.Event()))
        yield cluster
    finally:
        cluster.stop()
    for member in cluster.members:
        assert "Traceback" not in (log := member.log.read_text()), log


@pytest.fixture
def client(local):
    with TitanClient(local.addresses) as client:
        yield client


def test_the_interfaces_of_linux_are_gone():
    assert not system_calls.HAS_PROC, "run these tests with `make test-portable`"
    for use in ("open('/proc/self/stat')", "os.O_PATH", "__import__('ctypes').CDLL(None).prctl"):
        with pytest.raises((FileNotFoundError, AttributeError)):
            exec(compile(use, titan.__file__, "exec"))


def test_every_module_of_the_worker_can_be_imported():
    for module in pkgutil.walk_packages([f"{titan.__path__[0]}/exec"], "titan.exec."):
        importlib.import_module(module.name)


def test_the_pipeline_of_the_readme_needs_no_cluster(tmp_path):
    assert is_free(MASTER_PORT), "the example would use the cluster at the default address"
    (tmp_path / "hello.yaml").write_text(EXAMPLES["yaml"])
    done = python("-m", "titan", "run", "hello.yaml", cwd=tmp_path)
    assert done.returncode == 0, done.stderr
    assert f"{len(EXAMPLES['yaml'].splitlines())} lines" in done.stdout


def test_the_function_of_the_readme_needs_no_cluster(tmp_path):
    assert is_free(MASTER_PORT), "the example would use the cluster at the default address"
    (tmp_path / "squares.py").write_text(EXAMPLES["python"])
    done = python("squares.py", cwd=tmp_path)
    assert done.stdout == "[0, 1, 4, 9, 16]\n", done.stderr


def test_a_job_outlives_the_leader_and_leaves_no_process_when_it_is_cancelled(
    local, client, tmp_path
):
    run, pids = start_family(client, tmp_path / "pids", "stay")
    other, other_pids = start_family(client, tmp_path / "other", "stay")
    address = wait_until(lambda: leader_of(local))
    leader = local.masters[local.addresses.index(address)]
    leader.kill()
    assert not leader.is_alive
    assert (
        client.runs.submit("after", [TitanJob("a", command="true")]).wait(TIMEOUT_S) == "COMPLETED"
    )
    assert all(map(is_running, pids))

    run.cancel()
    assert run.wait(TIMEOUT_S) == "CANCELLED"
    wait_until(lambda: not any(map(is_running, pids)))
    assert client.jobs.get("family", run=run).attempts == 1
    assert all(map(is_running, other_pids))
    other.cancel()


def test_a_job_that_ends_leaves_no_process(client, tmp_path):
    run, pids = start_family(client, tmp_path / "pids", "end")
    assert run.wait(TIMEOUT_S) == "COMPLETED"
    wait_until(lambda: not any(map(is_running, pids)))


@pytest.mark.parametrize("victim", ["worker", "warden"])
def test_a_killed_worker_leaves_no_process(victim, local, client, tmp_path):
    run, pids = start_family(client, tmp_path / "pids", "stay")
    psutil.Process(
        local.workers[0].pid if victim == "worker" else psutil.Process(pids[0]).ppid()
    ).kill()
    wait_until(lambda: not local.workers[0].is_alive)
    wait_until(lambda: not any(map(is_running, pids)))
    run.cancel()
    local.workers[0].start()


def test_a_command_runs_beside_a_job(local, client, tmp_path):
    run, _ = start_family(client, tmp_path / "pids", "stay")
    done = python(
        "-m",
        "titan",
        "exec",
        "-i",
        run.id,
        "family",
        "--",
        "cat",
        masters=local.addresses,
        stdin="hello",
    )
    run.cancel()
    assert (done.returncode, done.stdout) == (0, "hello"), done.stderr


FILES = """
jobs:
  - id: make
    setup: echo prepared > tool
    retries: 1
    artifacts: {out: [large]}
    command: |
      test -f "$TITAN_CHECKPOINT_DIR/tool" || { cp tool "$TITAN_CHECKPOINT_DIR"; exit 1; }
      head -c 20000000 /dev/zero > large
  - id: use
    depends_on: make
    artifacts: {in: ["make:large"]}
    command: wc -c < large
"""
CALLS = """
from titan.sdk import step, task

@task(calls_per_process=4)
def make(size):
    return bytes(step("size", int, size))

@task
def measure(size):
    return len(make.submit(size).result())

print(measure.map([1, 5_000_000]).result())
"""


def test_setup_checkpoints_and_artifacts_work(local, tmp_path):
    (tmp_path / "files.yaml").write_text(FILES)
    done = python("-m", "titan", "run", "files.yaml", cwd=tmp_path, masters=local.addresses)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "20000000" in done.stdout


def test_nested_and_overlapping_calls_steps_and_large_values_work(local, tmp_path):
    (tmp_path / "calls.py").write_text(CALLS)
    done = python("calls.py", cwd=tmp_path, masters=local.addresses)
    assert done.stdout == "[1, 5000000]\n", done.stderr


def test_a_memory_limit_is_enforced(client):
    script = "import time; held = b'x' * 200_000_000; time.sleep(300)"
    job = TitanJob("large", script_content=script, resources={"memory": "100MiB"}, retries=0)
    run = client.runs.submit("memory", [job])
    assert run.wait(TIMEOUT_S) == "FAILED"
    assert client.jobs.get("large", run=run).history[-1].cause == "out_of_memory"


def test_missing_capabilities_are_named(client, tmp_path):
    run = client.runs.submit("waits", [TitanJob("a", command="true", isolation="sandbox")])
    wait_until(lambda: "sandbox" in client.jobs.why(run, "a").text.lower())
    assert client.jobs.get("a", run=run).attempts == 0
    run.cancel()
    check = ("-m", "titan", "worker", "--check", "--data", tmp_path)
    done = python(*check)
    assert done.returncode == 0, done.stdout + done.stderr
    assert system_calls.NEEDS_LINUX in done.stdout
    done = python(*check, "--run-as", "nobody")
    assert done.returncode != 0
    assert system_calls.NEEDS_LINUX in done.stderr
