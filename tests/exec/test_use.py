"""What a job has used is told with its end: processor time of all its processes, and the most memory."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.exec.fake_master import FakeMaster
from tests.exec.running import StartWorker, bundle, result
from tests.exec.support import order
from tests.exec.test_limits import needs
from titan.calls.values import encode_call
from titan.exec.isolation.cgroups import Cgroup
from titan.spec.model import Call

pytestmark = pytest.mark.timeout(60)

BUSY = "import time; end = time.process_time() + 0.3\nwhile time.process_time() < end: pass\n"
HOLDS = "held = bytearray(150 << 20)\n"
CALLS = f"""
def work() -> None:
    import time
    end = time.process_time() + 0.3
    while time.process_time() < end: pass
    {HOLDS}

def rest() -> None:
    import time
    time.sleep(0.05)
"""


def python(code: str) -> str:
    return f"'{sys.executable}' -S -c '{code}'"


UNTIL_MARK = "while [ ! -e mark ]; do sleep 0.02; done"
MARK = 'open("mark", "w")\n'


@pytest.mark.parametrize(
    "line",
    [
        python(BUSY + HOLDS),
        # Nobody waits for it, and it ends before the job does.
        f"({python(BUSY + HOLDS)} & echo $! > pid); while kill -0 $(cat pid); do sleep 0.02; done",
        # It is still there when the job ends, and is killed.
        f"{python(HOLDS + BUSY + MARK + BUSY + BUSY)} & {UNTIL_MARK}",
    ],
    ids=["waited for", "left alone", "killed"],
)
async def test_a_job_has_used_what_its_processes_have(
    master: FakeMaster, start: StartWorker, line: str
) -> None:
    await start()
    master.say(order(1, shell=line.encode()))
    ended = await result(master, 1)
    assert ended.exit_code == 0, ended
    assert 290_000 < ended.cpu_us < 3_000_000
    assert 150 <= ended.memory_mb < 250


async def test_a_call_has_used_what_its_process_did_meanwhile(
    master: FakeMaster, start: StartWorker
) -> None:
    await start(slots=1)
    files = bundle(master, calls_py=CALLS)
    for attempt, name in ((1, "work"), (2, "rest")):
        call = Call(module="calls", name=name, path="calls.py", args=encode_call((), {}))
        master.say(order(attempt, call=call, bundle=files))
        assert (await result(master, attempt)).exit_code == 0
    work, rest = master.result(1), master.result(2)
    assert work is not None
    assert rest is not None
    assert work.cpu_us > 290_000
    assert rest.cpu_us < 40_000
    assert work.memory_mb >= 150
    assert 0 < rest.memory_mb < 100


@needs("memory")
async def test_a_control_group_counts_processes_together_and_no_files_that_they_read(
    tmp_path: Path, master: FakeMaster, start: StartWorker
) -> None:
    await start()
    meet = (
        "import os, time\n"
        'os.mkdir(f"full/{os.getpid()}")\n'
        'while len(os.listdir("full")) < 2: time.sleep(0.01)'
    )
    two = f"{python(HOLDS + meet)} & " * 2
    line = f"mkdir full; head -c 300000000 /dev/zero > big; cat big > /dev/null; {two} wait"
    master.say(order(1, shell=line.encode(), resources={"memory_mb": 2000}))
    ended = await result(master, 1)
    assert ended.exit_code == 0, ended
    assert 300 <= ended.memory_mb < 400


def test_the_unified_hierarchy_tells_the_processor_time_of_all(tmp_path: Path) -> None:
    (tmp_path / "cpu.stat").write_text("usage_usec 1234567\nuser_usec 1\n")
    (tmp_path / "memory.peak").write_text(f"{900 << 20}\n")
    (tmp_path / "memory.stat").write_text(f"anon 0\nfile {500 << 20}\nshmem {100 << 20}\n")
    group = Cgroup({"memory": tmp_path}, is_unified=True)
    assert (group.cpu_us(), group.needed_mb()) == (1_234_567, 500)
