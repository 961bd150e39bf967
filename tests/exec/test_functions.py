"""Functions in warm processes: what they share, what they do not, and how they end."""

from __future__ import annotations

import signal
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.exec.fake_master import FakeMaster
from tests.exec.running import Running, StartWorker, bundle, log_text, result
from tests.exec.support import is_alive, order, until
from titan.calls.values import decode_result, encode_argument, encode_call
from titan.exec.functions import host
from titan.exec.isolation import launcher
from titan.exec.launch.command_line import PACKAGE_ROOT
from titan.exec.lifecycle import function_pool, idle_processes
from titan.spec.model import Call
from titan.wire.attempt_details import has_lost_work
from titan.wire.messages import KillAttempt

CODE = """
import functools, os, sys, time, signal, subprocess, threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

calls = []
pool = ThreadPoolExecutor(1)
start = time.monotonic()

def add(x: int, y: int = 1) -> int:
    return x + y

def count() -> tuple[int, int]:
    calls.append(1)
    return os.getpid(), len(calls)

def say(text: str) -> None:
    print(text)
    print(text.upper(), file=sys.stderr)
    os.system("echo from a child")

def whoami() -> dict[str, str]:
    return {k: v for k, v in os.environ.items() if k.startswith("TITAN_")}

def colour() -> str | None:
    return os.environ.get("COLOUR")

def fail(text: str) -> None:
    inner(text)

def inner(text):
    raise ValueError(text)

def chained() -> None:
    try:
        inner("first")
    except ValueError as error:
        raise RuntimeError("second") from error

def crash() -> None:
    print("so far", flush=True)
    os.kill(os.getpid(), signal.SIGSEGV)

def leave(code: int) -> None:
    os._exit(code)

def raise_and_leave() -> None:
    import atexit
    atexit.register(os._exit, 0)
    raise KeyError(1)

def quit(code: int) -> None:
    sys.exit(code)

def sleep(flag: str) -> None:
    Path(flag).write_text(str(os.getpid()))
    time.sleep(60)

def stubborn(flag: str) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    sleep(flag)

def parent(flag: str) -> None:
    child = subprocess.Popen(["sleep", "60"])
    Path(flag).write_text(f"{os.getpid()} {child.pid}")
    time.sleep(60)

def doubled(function):
    @functools.wraps(function)
    def call(x: int) -> int:
        return 2 * function(x)
    return call

@doubled
def price(x: int) -> int:
    return x

def leave_behind() -> int:
    threading.Thread(target=time.sleep, args=[60], daemon=True).start()
    return os.getpid()

def pooled() -> int:
    pool.submit(int).result()
    return os.getpid()

@dataclass
class Shape:
    name: str

@dataclass
class Circle(Shape):
    r: int

def draw(exact: bool, silent: bool = False) -> list[Shape]:
    if silent:
        sys.stderr = None
    return [Shape("s") if exact else Circle("c", 2)]

def thing() -> object:
    return object()

def big(size: int = 100_000) -> bytes:
    return b"x" * size

def size(*values) -> list[int]:
    return [len(one) for one in values]

def nested(values: list[object]) -> list[object]:
    return [values[0], len(values[1])]

def write(size: int) -> str:
    with open(os.environ["TITAN_OUTPUT"], "w") as file:
        file.write("y" * min(size, 1_000_000))
        file.truncate(size)
    return "what is returned"

def write_and_fail() -> None:
    write(100_000)
    raise ValueError("no")

def wander() -> str:
    os.chdir("/")
    Path(os.environ["TMPDIR"], "left").write_text("")
    return os.getcwd()

def here() -> list[str]:
    Path("new").write_text("")
    return [os.getcwd(), *sorted(os.listdir())]

def total(values: list[int]) -> int:
    return sum(values)

def grow() -> int:
    calls.append(bytearray(os.urandom(1)) * 40_000_000)
    return os.getpid()

def flags(x: set[int]) -> set[int]:
    return x

def garble() -> None:
    os.write(3, b"\\xff" * 64)
    time.sleep(60)

def deafen() -> None:
    os.close(3)
    time.sleep(60)

def fork() -> int:
    pid = os.fork()
    if pid:
        os.waitpid(pid, 0)
    return os.getpid()

class Tools:
    @staticmethod
    def double(x: int) -> int:
        return 2 * x
"""


def call(name: str, *args: Any, module: str = "mod", **fields: Any) -> Call:
    data = encode_call([encode_argument(one, "x") for one in args], {})
    return Call(module=module, name=name, args=data, **fields)


@pytest.fixture
def digest(master: FakeMaster) -> str:
    return bundle(master, mod_py=CODE)


class Caller:
    """Gives one call after the other and waits for its end."""

    def __init__(self, master: FakeMaster, digest: str) -> None:
        self.master, self.digest, self.last = master, digest, 0

    def give(self, name: str, *args: Any, spec: dict[str, Any] | None = None, **fields: Any) -> int:
        self.last += 1
        one = call(name, *args, **fields)
        self.master.say(order(self.last, call=one, bundle=self.digest, **(spec or {})))
        return self.last

    async def __call__(self, name: str, *args: Any, **fields: Any) -> Any:
        return await result(self.master, self.give(name, *args, **fields))

    async def run(self, one: Call, **fields: Any) -> Any:
        self.last += 1
        self.master.say(order(self.last, call=one, **{"bundle": self.digest, **fields}))
        return await result(self.master, self.last)

    async def value(self, name: str, *args: Any, **fields: Any) -> Any:
        ended = await self(name, *args, **fields)
        assert (ended.exit_code, ended.detail) == (0, "")
        return decode_result(ended.output)


@pytest.fixture
def do(master: FakeMaster, digest: str) -> Caller:
    return Caller(master, digest)


async def test_calls_share_a_process_and_its_globals_until_one_leaves_a_thread(
    start: StartWorker, do: Caller
) -> None:
    await start(slots=1)
    assert await do.value("add", 1, 2) == 3
    assert await do.value("add", 5) == 6
    first = await do.value("count")
    assert await do.value("count") == (first[0], 2)
    assert await do.value("Tools.double", 4) == 8
    assert await do.value("flags", {1, 2}) == {1, 2}
    pid = first[0]
    assert await do.value("fork") == pid
    assert await do.value("count") == (pid, 3), "a fork that returns answers for nothing"
    assert await do.value("pooled") == await do.value("pooled") == pid
    left = await do("leave_behind")
    assert (left.exit_code, decode_result(left.output)) == (0, pid)
    assert has_lost_work(left.detail)
    assert await do.value("pooled") != pid


async def test_calls_use_as_many_processes_as_there_are_slots(
    start: StartWorker, do: Caller, tmp_path: Path
) -> None:
    await start(slots=2)
    for n in range(3):
        do.give("sleep", str(tmp_path / f"flag{n}"))
    flags = [tmp_path / f"flag{n}" for n in range(2)]
    await until(lambda: all(flag.exists() and flag.read_text() for flag in flags))
    assert len({flag.read_text() for flag in flags}) == 2
    assert not (tmp_path / "flag2").exists()


async def test_a_crash_fails_no_other_call(start: StartWorker, do: Caller, tmp_path: Path) -> None:
    await start(slots=2)
    flag = tmp_path / "flag"
    sleeper = do.give("sleep", str(flag))
    await until(lambda: flag.exists() and flag.read_text())
    assert (await do("crash")).exit_code == 139
    assert is_alive(int(flag.read_text()))
    assert do.master.result(sleeper) is None
    assert await do.value("add", 1, 1) == 2


@pytest.mark.parametrize("name", ["garble", "deafen"])
async def test_a_process_that_breaks_its_link_is_ended(
    start: StartWorker, do: Caller, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(function_pool, "_SWEEP_S", 0.05)
    await start(slots=1)
    ended = await do(name)
    assert ended.exit_code == 128 + signal.SIGKILL
    assert "in the middle of the call" in ended.detail
    assert await do.value("add", 1, 1) == 2


async def test_a_time_out_ends_the_process_with_its_children(
    start: StartWorker, do: Caller, tmp_path: Path
) -> None:
    await start(slots=1)
    assert await do.value("add", 1, 1) == 2
    flag = tmp_path / "flag"
    ended = await do("parent", str(flag), spec={"timeout_ms": 400})
    assert (ended.cause, ended.exit_code) == ("timeout", 128 + signal.SIGTERM)
    await until(lambda: not any(map(is_alive, map(int, flag.read_text().split()))))
    assert await do.value("add", 1, 1) == 2


async def test_a_kill_ends_even_a_function_that_ignores_it(
    master: FakeMaster, start: StartWorker, do: Caller, tmp_path: Path
) -> None:
    await start(slots=1)
    flag = tmp_path / "flag"
    attempt = do.give("stubborn", str(flag))
    await until(lambda: flag.exists() and flag.read_text())
    pid = int(flag.read_text())
    master.say(KillAttempt(attempt=attempt, epoch=1, reason="cancelled"))
    await until(lambda: not is_alive(pid))
    assert await do.value("add", 1, 1) == 2
    assert master.result(attempt) is None


async def test_the_worker_leaves_no_function_process(
    start: StartWorker, do: Caller, tmp_path: Path
) -> None:
    running = await start(slots=2)
    idle = (await do.value("count"))[0]
    flag = tmp_path / "flag"
    do.give("sleep", str(flag))
    await until(lambda: flag.exists() and flag.read_text())
    await running.stop()
    assert not is_alive(idle)
    assert not is_alive(int(flag.read_text()))


async def test_a_process_that_has_grown_is_replaced(
    start: StartWorker, do: Caller, monkeypatch: pytest.MonkeyPatch
) -> None:
    await start(slots=1)
    pids = [await do.value("grow") for _ in range(12)]
    assert len(set(pids)) == 2
    assert pids == sorted(pids, key=pids.index)
    await until(lambda: not is_alive(pids[0]))


async def test_an_idle_process_goes(
    start: StartWorker, do: Caller, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(idle_processes, "CALL_PROCESS_IDLE_S", 0.0)
    monkeypatch.setattr(function_pool, "_SWEEP_S", 0.05)
    await start(slots=1)
    pid, _ = await do.value("count")
    await until(lambda: not is_alive(pid))
    assert (await do.value("count"))[1] == 1


async def test_the_warden_gives_each_process_its_own_end_of_a_socket(
    start: StartWorker, do: Caller
) -> None:
    running: Running = await start(slots=4)
    before = len(list(Path("/proc/self/fd").iterdir()))
    for _ in range(6):
        await do("leave", 9)
    await do.value("add", 1, 1)
    assert len(list(Path("/proc/self/fd").iterdir())) <= before + 4
    of_the_last = sorted(path.suffix for path in (running.data / "private" / "calls").iterdir())
    assert of_the_last == [".0", ".1", ".given"]


def test_a_traceback_without_frames_of_ours_stays_whole() -> None:
    try:
        raise KeyError("x")
    except KeyError as error:
        code, said, _ = host._report(error, SimpleNamespace(serializer="", module="tasks"))
    assert (code, said) == (1, "KeyError: 'x'")


async def test_a_python_that_cannot_use_what_is_lent_says_what_it_lacks(
    master: FakeMaster, start: StartWorker, do: Caller, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(launcher, "LIBRARY", "/nowhere")
    monkeypatch.setattr(launcher, "PACKAGE_ROOT", PACKAGE_ROOT + "/.")  # not where this one has it
    running = await start(slots=1)
    bare = do.give("add", 1, spec={"python": sys.base_prefix + "/bin/python3", "retries": 0})
    assert (await result(master, bare)).exit_code == 1
    assert "install 'msgspec' and 'pathspec' in it" in log_text(running, bare)
