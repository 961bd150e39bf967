"""A task replays its steps and calls after its Python has changed, and repeats none.

`TITAN_TEST_CLIENTS` lists the earlier Pythons, as in `make test-oldest`. Without it, `python -O` stands in
for one, since it compiles a lambda that names `__debug__` differently.
"""

import os
import sys

import pytest

from tests.cluster.cluster import titan

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

EARLIER = os.environ.get("TITAN_TEST_CLIENTS", "").split() or [f"{sys.executable} -O"]
PROGRAM = """
import asyncio, dataclasses, datetime, decimal, enum, os, pathlib, sys, uuid
from concurrent.futures import ThreadPoolExecutor
from titan.calls import by_value
from titan.sdk import step
from titan.sdk.task import call_entries

IS_FIRST = sys.flags.bytes_warning
IS_REAL = "stand-in" not in sys.argv  # A worker would refuse code with a false version.
RATE, EFFECTS = 3, os.environ["EFFECTS"]
if sys.flags.optimize:
    call_entries._OWN_PYTHON, by_value.INVOKE = "python of calls 3.11", "a call of cpython 3.11"

class Size(enum.Enum):
    LARGE = 1

@dataclasses.dataclass
class Order:
    size: Size
    parts: tuple

class Basket:
    def __init__(self, order):
        self.order, self.sizes = order, {Size.LARGE}

def effect(value, _):
    with open(EFFECTS, "a") as file:
        file.write(f"{value}\\n")
    return value

def stop():
    if IS_FIRST:
        os._exit(1)

def apply(function):
    return function(2)

def greet(person):
    return effect(f"hello {person['name']}", None)

def values():
    found = [step("price", lambda: effect(item * RATE, __debug__)) for item in (1, 2, 2)]
    found += [step("sum", lambda: effect(sum(n for n in range(5) if n in {1, 4}), __debug__))]
    found += [step("argument", apply, lambda n: effect(n * 10, __debug__))]
    found += [step("named", greet, {"name": "Ann"})]
    parts = pathlib.Path("a"), decimal.Decimal("1.5"), datetime.date(2020, 1, 2), uuid.UUID(int=7)
    basket = Basket(Order(Size.LARGE, parts))
    found += [step("basket", lambda order, size: effect(len(basket.sizes), 0), basket.order, Size.LARGE)]
    stop()
    return found + [step("price", lambda: effect("new", __debug__))]

def nested():
    def order():
        paid = step("pay", lambda: effect("paid", __debug__))
        stop()
        return paid
    return step("order", lambda: (order(), __debug__)[0])

def caught():
    try:
        step("charge", lambda: 1 / effect(0, __debug__))
    except ZeroDivisionError:
        step("refund", lambda: effect("refunded", __debug__))
    stop()
    return "handled"

def awaited():
    async def send(number, sign):
        return effect(sign(number), None)
    async def main():
        calls = [step("send", send, n, lambda m: (-m, __debug__)[0]) for n in (1, 2)]
        return await asyncio.gather(*calls)
    found = asyncio.run(main())
    stop()
    return found

def in_threads(submit):
    step("begin", int)
    with ThreadPoolExecutor(2) as pool:
        found = list(pool.map(lambda value: submit(value).result(), ("a", "b", "b")))
    step("end", int)
    stop()
    return found

def calls():
    from work import record
    return in_threads(lambda value: record.submit(value, EFFECTS)) + [record.submit("b", EFFECTS).result()]

def code():
    from work import Marker, record
    argument = (lambda: 1) if IS_REAL else Marker(__debug__)
    return in_threads(lambda value: record.submit(value, EFFECTS, argument))

def sequential():
    from work import Marker, record
    step("begin", int)
    code = (lambda: 1) if IS_REAL else Marker(__debug__)
    found = [record.submit(value, EFFECTS, code).result() for value in "aab"]
    record.options(detach=True).submit("mail", EFFECTS, code).result()
    stop()
    return found

print("result:", globals()[sys.argv[1]]())
"""
WORK = """
from titan.sdk import task

class Marker:
    "Like a lambda, it is no data, and pickles differently on the stand-in."
    def __init__(self, value):
        self.value = value

@task
def record(value, effects, *_):
    with open(effects, "a") as file:
        file.write(f"{value}\\n")
    return value
"""


@pytest.fixture(params=EARLIER, ids=map(str, range(len(EARLIER))))
def run(request, shared, tmp_path, monkeypatch):
    monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])
    project, effects = tmp_path / "project", tmp_path / "effects"
    project.mkdir()
    (project / "main.py").write_text(PROGRAM)
    (project / "work.py").write_text(WORK)

    async def outcome(case):
        case += " stand-in" if "-O" in request.param else ""
        first, later = f"{request.param} -b main.py {case}", f"{sys.executable} main.py {case}"
        command = f"if [ -e {effects} ]; then {later}; else {first}; fi"
        options = "--detach", "--retries", "1", "--env", f"EFFECTS={effects}"
        code, out, err = await titan("run", *options, "--", "sh", "-c", command, cwd=project)
        assert code == 0, out + err
        view = await shared.wait_over((await shared.client.runs.list())[0].id, timeout_s=120)
        job, *_ = await shared.client.jobs.list(view.id)
        assert job.attempts == 2
        log = await shared.client.jobs.logs(view.id, job.id)
        return view.state, sorted(effects.read_text().splitlines()), log

    return outcome


@pytest.mark.parametrize(
    ("case", "result", "effects"),
    [
        (
            "values",
            [3, 6, 6, 5, 20, "hello Ann", 1, "new"],
            ["1", "20", "3", "5", "6", "6", "hello Ann", "new"],
        ),
        ("nested", "paid", ["paid"]),
        ("caught", "handled", ["0", "refunded"]),
        ("awaited", [-1, -2], ["-1", "-2"]),
        ("calls", ["a", "b", "b", "b"], ["a", "b", "b", "b"]),
        ("sequential", ["a", "a", "b"], ["a", "a", "b", "mail"]),
    ],
    ids=["values", "nested", "caught", "awaited", "calls", "sequential"],
)
async def test_each_step_and_call_finds_its_own_record(run, case, result, effects):
    state, done, log = await run(case)
    assert (state, done) == ("COMPLETED", effects), log
    assert f"result: {result}\n" in log


async def test_concurrent_calls_with_code_among_their_arguments_fail_before_any_runs_again(run):
    state, done, log = await run("code")
    assert (state, done) == ("FAILED", ["a", "b", "b"]), log
    assert "on another version of Python" in log
