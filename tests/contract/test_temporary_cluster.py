"""A temporary cluster keeps its data for the next one, and refuses what it could not keep."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest

from tests.contract.programs import PYPROJECT, write_files

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]

HEAD = """
import os, signal, sys, time
from pathlib import Path
from titan.errors import TitanError
from titan.sdk import TitanClient, TitanJob, task
from titan.sdk.futures import temporary_cluster


@task(state=["count", "ballast"])
class Counter:
    def __init__(self):
        self.count, self.ballast = 0, b""

    def add(self, ballast: int = 0, fails: bool = False) -> tuple[int, int]:
        self.count += 1
        self.ballast += os.urandom(ballast)
        assert not fails
        return self.count, len(self.ballast)


def counter(key):
    return Counter.options(key=key, retries=0).bind()


def outcome(work):
    try:
        return work()
    except Exception as error:
        return str(error).partition("\\n")[0]


if __name__ == "__main__":
    temporary_cluster._has_cluster = lambda: "TITAN_MASTERS" in os.environ
    temporary_cluster.start_if_needed()
    client = TitanClient()
    exec(sys.argv[1])
"""

Start = Callable[[str], subprocess.Popen[str]]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Start a program that has a temporary cluster."""
    write_files(project := tmp_path / "project", PYPROJECT | {"main.py": HEAD})
    env = {name: value for name, value in os.environ.items() if name != "TITAN_MASTERS"}
    started: list[subprocess.Popen[str]] = []

    def start(code: str) -> subprocess.Popen[str]:
        program = subprocess.Popen(
            [sys.executable, "-u", "main.py", code],
            cwd=project,
            env=env | {"XDG_DATA_HOME": str(tmp_path)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        started.append(program)
        return program

    yield start
    for program in started:
        with program:
            program.kill()


def printed(program: subprocess.Popen[str]) -> list[str]:
    lines = program.communicate(timeout=120)[0].splitlines()
    assert program.returncode == 0
    return lines


def test_objects_and_keys_survive_a_killed_program_and_its_killed_cluster(start: Start) -> None:
    first = start("""
for key, ballast in dict(small=0, packed=20_000, large=5_000_000, closed=0).items():
    counter(key).add(ballast)
outcome(lambda: counter("small").add(fails=True))
counter("closed").close()
client.store.set("deleted", "x"), client.store.delete("deleted")
client.store.set("expired", "x", ttl=0.5), client.store.set("bytes", b"\\xff", ttl=3600)
client.store.sadd("seen", "a"), client.store.incr("runs")
print("done"), input()
""")
    assert first.stdout.readline() == "done\n"
    family = psutil.Process(first.pid).children(recursive=True)
    (supervisor,) = psutil.Process(first.pid).children()
    for process in (*supervisor.children(), supervisor, first):
        process.kill()
    assert first.wait() == -signal.SIGKILL
    psutil.wait_procs(family, timeout=5)

    again = """
print([counter(key).add() for key in ("small", "packed", "large", "closed")])
print(client.store.incr("runs"), [one.key for one in client.store.list()])
print(client.store.get("bytes"), list(client.store.smembers("seen")))
"""
    for run in (2, 3):
        assert printed(start(again)) == [
            str([(run, 0), (run, 20_000), (run, 5_000_000), (run - 1, 0)]),
            f"{run} ['bytes', 'runs', 'seen']",
            "b'\\xff' ['a']",
        ]


def test_two_temporary_clusters_at_once_lose_no_update(start: Start) -> None:
    both = "print(outcome(counter('a').add), outcome(lambda: client.store.incr('n')), sep='\\n')\n"
    first = start(f"{both}input()\n{both}")
    assert [first.stdout.readline() for _ in range(2)] == ["(1, 0)\n", "1\n"]
    second = start(f"{both}print(task(abs).submit(-7).result())\ninput()\n{both}")
    for _ in range(2):
        assert "another temporary cluster is using" in second.stdout.readline()
    assert second.stdout.readline() == "7\n"
    for program, expected in ((first, ["(2, 0)", "2"]), (second, ["(3, 0)", "3"])):
        assert program.communicate("\n", timeout=120)[0].splitlines() == expected


def test_a_published_artifact_is_saved_and_settings_are_refused(
    start: Start, tmp_path: Path
) -> None:
    program = start("""
Path("model.bin").write_text("weights")
client.artifacts.publish("../models/best", "model.bin"), client.artifacts.upload("main.py")
print(outcome(lambda: client.secrets.set("KEY", "a long secret")))
print(outcome(lambda: client.pipelines.set("nightly", [TitanJob("a", command="true")])))
print(outcome(lambda: client.budgets.set(agent_run_id="book", jobs=5)))
print(outcome(lambda: client.namespaces.set("red", share=2)))
""")
    assert ["this one is temporary" in line for line in printed(program)] == [True] * 4
    (saved,) = (one for one in (tmp_path / "titan/temporary").rglob("*") if one.is_file())
    assert (saved.name, saved.read_text()) == ("model.bin", "weights")
    assert saved.is_relative_to(tmp_path / "titan/temporary/artifacts/published")
