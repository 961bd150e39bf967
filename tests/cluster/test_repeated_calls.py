"""Which calls a later attempt of a task reuses: none if it starts afresh, and all if it replays."""

from __future__ import annotations

import asyncio
import sys

import pytest

from tests.cluster.cluster import titan
from titan.sdk import AsyncClient, TitanJob

pytestmark = pytest.mark.cluster

FLOWS = """
import asyncio, concurrent.futures, contextlib, itertools, os, queue, time
from pathlib import Path
from unittest import mock
from titan.errors import TimedOut
from titan.integrations.futures import TitanExecutor
from titan.sdk import TitanClient, as_completed, current, pipeline, step, task, wait
from titan.sdk.session import Session

def place(name):
    return Path(FOLDER, f"{os.environ['TITAN_RUN_ID']}-{name}")

def once(name):
    is_first = not place(name).exists()
    place(name).touch()
    return is_first

@task
def write(text, name="table"):
    place(name).write_text(text)
    return [name]

@task
def read(names=("table",), fails=""):
    assert not (fails and once(fails))
    return place(names[0]).read_text()

@task
def names():
    return ["table"]

@task
def clear(names):
    place(names[0]).write_text("")

@task
def count(name, fails=False):
    with place(name).open("a") as file:
        file.write("x")
    assert not (fails and once(name + "-failed"))

@task(retries=1)
def kept(way: str):
    number = current().number
    submit = TitanExecutor().submit if way == "executor" else TitanClient().submit
    submit(write, "new" if number == 2 and way != "same" else "old").result()
    submit(count, "behind").result()
    assert number == 2
    return len(read(["behind"]))

@task(retries=1)
def behind(way: str):
    "The calls that follow a repeated call, a direct call or an unfinished step have completed."
    step("replays", int)
    failing = count.submit("repeated", fails=way == "call")
    if way == "direct":
        write("")
    if way == "file":
        step("undeclared", Path("draft").write_text, "The replay lacks this file.")
    if way == "step":
        step("finished", lambda: count.submit("behind").result())
        step("unfinished", lambda: (count.submit("behind").result(), fails_once.__wrapped__("")))
    else:
        count.submit("behind").result()
    failing.result()
    assert current().number == 2
    return len(read(["behind"]))

@task(retries=1)
def teardown(way: str):
    if "steps" in way:
        step("replays", int)
    staged = write.submit("rows")
    try:
        if "read-step" in way:
            return step("read", read.__wrapped__, staged.result(), fails="down")
        if "own" in way:
            staged.result()
            return read(fails="down")
        return read.submit(staged, fails="down").result()
    finally:
        if "in-step" in way:
            step("clear", undoes="write")(clear.__wrapped__, ["table"])
        else:
            clear.submit(staged).result()

def load():
    step("empty", place("table").write_text, "")
    insert.submit("1").result()
    insert.submit(fails_once.submit("2")).result()

@task(retries=1)
def stepped(way: str):
    step("replays", int)
    if way == "unfinished":
        step("load", load)
    elif way == "partial":
        place("table").touch()
        error = insert.submit(fails_once.submit("2")).exception()
        rows = step("publish", read.__wrapped__)
        assert error is None
        return rows
    else:
        write.submit("").result()
        insert.submit("1").result()
        insert.submit("3" if fails_once.submit("").exception() else "2").result()
        assert not once("later")
    return read()

@task(retries=1)
def pays(way: str):
    charge, name = count.options(after=[]), task(str).submit("charge")
    (charge.submit(name) if way == "one" else charge.map(task(str.split).submit(name))).result()
    assert not once("down")
    return len(read(["charge"]))

@task(retries=1)
def pays_below(way: str):
    below = task(lambda: count.options(after=[]).submit("charge").result(), id="below")
    (below.options(after=[]) if way == "kept" else below).submit().result()
    assert not once("down")
    return len(read(["charge"]))

@task(retries=1)
def tolerates():
    step("replays", int)
    failed = [one.exception() is not None for one in task(str).map(clean.map(task(list).submit([1, 2])))]
    fails_once.submit("").result()
    return failed

@task(retries=1)
def chained():
    step("replays", int)
    insert.map(task(str).map(clean.map(task(list).submit([1, 2])))).result()
    return len(read())

@task(retries=1)
def refunds(way: str):
    step("withdraw", int)
    try:
        step("deposit", fails_once.__wrapped__, "")
    except AssertionError:
        if way == "step":
            step("refund", undoes="withdraw")(int)
        else:
            write.options(detach=way == "detached").submit("refund").result()
        raise

def effect(name):
    with place("ledger").open("a") as file:
        file.write(name + " ")
    return name

@task(resources={"slots": 0})
def quote(name, ledger):
    "The slow one ends once the task has made its choice. With a slot, it could keep the fast one out."
    while name == "slow" and not ledger.exists():
        time.sleep(0.05)
    return name

def timed(slow, fast, cancels=False):
    try:
        return slow.result(timeout=0.1)
    except TimeoutError:
        return "fast" if not cancels or slow.cancel() else "uncancelled"

def caught(slow, fast):
    try:
        return step("pay", fails_once.__wrapped__, "slow")
    except AssertionError:
        return "fast"

async def async_first(*futures):
    return await next(asyncio.as_completed([asyncio.ensure_future(one) for one in futures]))

async def async_wait(*futures):
    done, _ = await asyncio.wait(futures, return_when="FIRST_COMPLETED")
    return max(one.result() for one in done)

async def async_timed(slow, fast):
    try:
        return await asyncio.wait_for(slow, 0.3)
    except TimeoutError:
        return "fast"

def waited(*futures, **how):
    return max(["fast", *(one.result() for one in wait(futures, **how).done)])

def called_back(*both):
    ready = queue.SimpleQueue()
    for one in both:
        one.add_done_callback(ready.put)
    return ready.get().result()

RACES = {
    "timeout": timed,
    "cancel": lambda *both: timed(*both, cancels=True),
    "done": lambda slow, fast: "slow" if slow.done() else "fast",
    "first": lambda *both: waited(*both, return_when="FIRST_COMPLETED"),
    "wait": lambda *both: waited(*both, timeout=0.1),
    "as_completed": lambda *both: next(as_completed(both)).result(),
    "standard-first": lambda *both: concurrent.futures.wait(both, None, "FIRST_COMPLETED") and "fast",
    "standard-wait": lambda *both: concurrent.futures.wait(both, 0.1) and "fast",
    "standard-all": lambda slow, fast: concurrent.futures.wait([fast]) and "fast",
    "standard-as_completed": lambda *both: next(concurrent.futures.as_completed(both)).result(),
    "callbacks": called_back,
    "async-first": lambda *both: asyncio.run(async_first(*both)),
    "async-wait": lambda *both: asyncio.run(async_wait(*both)),
    "async-timeout": lambda *both: asyncio.run(async_timed(*both)),
    "error": caught,
    "own": lambda *_: "fast" if once("own") else "slow",
}

@task(retries=1)
def races(way: str):
    "Everything has ended when it is replayed, and would give another answer."
    race, acts, stops, *detached = way.split()
    step("replays", int)
    both = [quote.options(detach=bool(detached)).submit(name, place("ledger")) for name in ("slow", "fast")]
    choice = RACES[race](*both)
    if acts.startswith("refused"):
        try:
            step("buy", effect, choice) if acts == "refused" else task(effect).submit(choice)
        except Exception as error:
            effect(error.reason)
    if acts == "step":
        step("buy", effect, choice)
    elif acts == "call":
        task(effect).submit(choice).result()
    elif acts == "maybe" and choice == "fast":
        step("buy", effect, choice)
    elif acts == "unrecorded":
        step("buy", lambda: (once("killed") and effect(choice) and os.kill(os.getpid(), 9)))
    concurrent.futures.wait(both)
    if stops == "suspend":
        current().suspend_after(0)
        current().sleep(3)
    elif stops == "kill" and once("killed"):
        os.kill(os.getpid(), 9)
    return [choice, read.__wrapped__(["ledger"]), current().number]

@task(retries=1)
def undoes_own_error(way: str):
    step("withdraw", int)
    try:
        fails_once.__wrapped__("")
    except AssertionError:
        refund = step("refund", undoes="withdraw")
        write.submit("refund").result() if way == "call" else refund(os.kill, os.getpid(), 9)
        os.kill(os.getpid(), 9)

@contextlib.contextmanager
def killed_before(point):
    "At that write of the history, a step or a call. Earlier ones have arrived."
    write, count = Session.write, itertools.count(1)
    async def counted(self, command, **how):
        if hasattr(command, "history") and next(count) == point and once("killed"):
            os.kill(os.getpid(), 9)
        return await write(self, command, **how)
    with mock.patch.object(Session, "write", counted):
        yield

@task(retries=1, isolated=True)
def saga(way: str):
    with killed_before(int(way)):
        step("withdraw", effect, "withdraw")
        try:
            step("deposit", lambda: fails_once.__wrapped__("") or effect("deposit"))
        except AssertionError:
            step("refund", effect, "refund")
        approval = task(time.sleep).submit(1)
        try:
            approval.result(timeout=0.1)
            step("ship", effect, "ship")
        except TimeoutError:
            step("expire", effect, "expire")
        approval.result()
        task(effect).submit("notify").result()
    return [" ".join(dict.fromkeys(read.__wrapped__(["ledger"]).split())), current().number]

async def slowly(name, seconds):
    await asyncio.sleep(seconds if current().number == 1 else 0)
    return name

async def first_step():
    both = [asyncio.ensure_future(step("ask", slowly, *one)) for one in (("slow", 1), ("fast", 0))]
    done, _ = await asyncio.wait(both, return_when="FIRST_COMPLETED")
    await asyncio.gather(*both)
    return max(one.result() for one in done)

async def first_stream():
    async def words(*given):
        yield await slowly(*given)
    async def text(*given):
        return "".join([word async for word in step("ask", words, *given)])
    both = [asyncio.ensure_future(text(*one)) for one in (("slow", 1), ("fast", 0))]
    return [await one for one in asyncio.as_completed(both)][0]

async def late_step(wrap):
    slow = asyncio.ensure_future(step("ask", slowly, "slow", 1.5))
    try:
        return await asyncio.wait_for(wrap(slow), 0.7)
    except TimeoutError:
        await asyncio.wait([slow])
        return "fast"

def first_thread():
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        both = {pool.submit(step, "ask", time.sleep, one): one for one in (1, 0)}
        return "slow" if both[next(concurrent.futures.as_completed(both))] else "fast"

def signalled():
    me, heard = current(), []
    tell = lambda text: once(text) and me.client.runs.signal(me.run, "go", text)
    with contextlib.suppress(TimedOut):
        heard.append(me.wait_signal("go", timeout=0.1).payload + " too early")
    for text in ("fa", "st"):
        tell(text)
        heard.append(me.wait_signal("go", timeout=5).payload)
    return "".join(heard)

def compensated(raises, name="undo", undoes=()):
    step("book", int)
    try:
        return step("pay", fails_once.__wrapped__, "slow")
    except AssertionError:
        if raises:
            step(name, undoes=undoes)(int)
            raise
    step("undo", int)
    return "fast"

def asks_again():
    me = current()
    step("ask", int)
    me.client.runs.signal(me.run, "go", "fast" if me.number > 1 else "no")
    assert (answer := me.wait_signal("go", timeout=5).payload) != "no"
    return answer

def batch():
    failed = False
    for work in (fails_once.__wrapped__, str):
        try:
            step(work.__name__, work, "")
        except AssertionError:
            failed = True
    assert not failed
    return "fast"

STEP_RACES = {
    "first": lambda: asyncio.run(first_step()),
    "shielded": lambda: asyncio.run(late_step(asyncio.shield)),
    "cancelled": lambda: asyncio.run(late_step(lambda one: one)),
    "threads": first_thread,
    "streams": lambda: asyncio.run(first_stream()),
    "signals": signalled,
    "undone": lambda: compensated(False),
    "undone-raises": lambda: compensated(True, "refund", undoes="book"),
    "alerts": lambda: compensated(True, "alert").replace("slow", "fast"),
    "undeclared": lambda: compensated(True, "refund").replace("slow", "fast"),
    "asks-again": asks_again,
    "batch": batch,
}

@task(retries=1, isolated=True)
def step_races(way: str):
    choice = STEP_RACES[way]()
    step("buy", effect, choice)
    if current().number == 1:
        os.kill(os.getpid(), 9)
    return [choice, read.__wrapped__(["ledger"])]

@task
def durable_count(name, options):
    step("count", lambda: Path(name).open("a").write("x"))

@task(retries=1, isolated=True)
def trains(way: str):
    me = current()
    if way != "equal-below":
        step("replays", int)
    (me.checkpoint_dir / "epoch").touch()
    me.checkpoint()
    options = dict.fromkeys("ab" if me.number == 1 else "ba")
    for _ in range(1 + way.startswith("equal")):
        call = durable_count.options(detach=way.endswith("detached"))
        call.submit(str(Path(FOLDER, way)), options).result()
    assert me.number == 2
    return "trained"

@task
def yields():
    yield "a"
    raise KeyError

@task
def reads_until_error():
    found = []
    with contextlib.suppress(KeyError):
        for item in yields.submit():
            found += [item.result(), task(str.upper).submit(item).result()]
        found.append("no error")
    return found

@task
def expires():
    me = current()
    me.suspend_after(100)
    try:
        me.wait_signal("approve", timeout=0.1 if me.number == 1 else 100)
    except TimedOut:
        step("expire", effect, "expired")
    assert not once("down")
    return read(["ledger"])

@task(retries=1)
def forgets():
    step("enqueue", lambda: [count.submit("mail", fails=True)][1:])
    return len(read(["mail"]))

@task(retries=1)
def side_by_side():
    def work(name):
        return step(name, count.__wrapped__, name, fails=name == "a")
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        made = [pool.submit(work, name) for name in "ab"]
    return [one.result() or len(read([name])) for one, name in zip(made, "ab")]

@task
def holds():
    found = step("get", lambda: write.submit("rows").result())
    assert not once("down")
    return found

@task
def chain():
    first = count.submit("first")
    second = count.options(after=[first]).submit("second", fails=True)
    count.options(after=[second]).submit("third").result()
    return [len(read([one])) for one in ("first", "second", "third")]

@task(retries=1)
def killed():
    step("replays", int)
    count.submit("first").result()
    has_failed = count.submit("second", fails=True).exception() is not None
    count.submit("third").result()
    if once("killed"):
        os.kill(os.getpid(), 9)
    return [has_failed, *(len(read([one])) for one in ("first", "second", "third"))]

@task
def insert(row, waits=False):
    if waits and once("started"):  # until the next attempt of its parent says that it waits
        client, run = TitanClient(), current().run
        while "waiting for" not in client.jobs.logs(run, "loads"):
            time.sleep(0.1)
    with place("table").open("a") as file:
        file.write(row)

EMPTIES = {
    "step": lambda: step("empty", write.__wrapped__, ""),
    "own": lambda: place("table").write_text(""),
    "submit": lambda: write.submit("").result(),
}

@task(retries=1)
def loads(way: str):
    number = current().number
    count.submit("before").result()
    count.options(after=[]).submit("independent").result()
    EMPTIES.get(way, EMPTIES["own"])()
    insert.submit("1").result()
    second = insert.submit("2", waits=way == "killed")
    third = insert.options(after=[second]).submit("3")
    if way == "killed" and number == 1:
        count.options(after=[second]).submit("before")
        count.options(after=[]).submit("sent").result()
        while not place("started").exists():
            time.sleep(0.05)
        os.kill(os.getpid(), 9)
    third.result()
    assert number > 1
    return [place("table").read_text(), len(read(["before"])), len(read(["independent"])), number]

@task
def calls_back():
    write("")
    task(time.sleep).submit(0.2).add_done_callback(lambda _: insert.submit("1"))

@task
def after_callbacks():
    calls_back.submit().result()
    return read()

@task(retries=0)
def fails_once(row):
    assert not once("down")
    return row

@task
def undoes(way: str):
    "Its own code takes part in the work, where Titan cannot see it."
    place("table").write_text("")
    client = TitanClient()
    if way == "graph":
        with pipeline("inner") as graph:
            last = insert(fails_once("1"))
        graph.submit().result(last)
    elif way == "client":
        client.submit(insert, client.submit(fails_once, "1").result()).result()
    elif way == "independent":
        insert.submit(fails_once.options(after=[]).submit("1")).result()
    else:
        insert.submit("1").result()
        before = place("table").read_text()
        insert.submit("2").result()
        if fails_once.submit("").exception():
            place("table").write_text("")
            raise ConnectionError
        return before + place("table").read_text()
    return place("table").read_text()

@task
def empties_between():
    rows = task(str).submit(1)
    rows.result()
    time.sleep(0.5 * (current().number - 1))  # for an earlier `insert`, if that were to run again
    place("table").write_text("")
    insert.submit(rows).result()
    return read()

@task
def clean(row):
    count(f"row-{row}", fails=row == 2)
    return row * 10

@task
def cleaned():
    return clean.map(task(list).submit([1, 2]))

@task
def publish(rows):
    insert(f"{sum(rows)};")

@task
def etl(way: str):
    if "steps" in way:
        step("replays", int)
    place("table").write_text("")
    count.options(after=[], id="charge").submit("charge").result()
    publish.submit(cleaned.submit() if "nested" in way else cleaned.__wrapped__()).result()
    return [read(), len(read(["row-1"])), len(read(["charge"]))]
"""


@pytest.fixture
async def start(shared, monkeypatch, tmp_path):
    monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])
    flows = tmp_path / "project/flows.py"
    flows.parent.mkdir()
    flows.write_text(f"FOLDER = {str(tmp_path)!r}{FLOWS}")

    async def outputs(name: str, *ways: str, repairs: dict | None = None) -> list[object]:
        code, _, said = await titan("deploy", f"flows.py:{name}", cwd=flows.parent)
        assert code == 0, said
        given = [{"way": way} for way in ways] or [{}]
        return await asyncio.gather(*(output(name, one, repairs) for one in given))

    async def output(name: str, parameters: dict[str, str], repairs: dict | None) -> object:
        run = await client.pipelines.run(name, parameters=parameters)
        if repairs is not None:
            assert await run.wait() == "FAILED"
            await client.runs.repair(runs=[run.id], **repairs)
        state = await run.wait()
        return await client.jobs.output(run.id, name) if state == "COMPLETED" else state

    async with AsyncClient() as client:
        yield outputs


async def test_a_replay_repeats_no_completed_call_whatever_precedes_it(start):
    assert await start("behind", "call", "direct", "file", "step") == [1, 1, 1, 2]


@pytest.mark.usefixtures("start")
async def test_a_program_without_futures_repeats_no_call(tmp_path):
    code = (
        "from flows import *\n"
        "print(TitanClient().map(kept, ['same']), *(TitanClient().submit(kept, way).result()"
        " for way in ('client', 'executor')))"
    )
    made = await asyncio.create_subprocess_exec(
        sys.executable, "-c", code, cwd=tmp_path / "project", stdout=asyncio.subprocess.PIPE
    )
    assert (await made.communicate())[0] == b"[1] 1 1\n"


async def test_a_task_that_cleaned_up_starts_afresh_or_keeps_its_error(start):
    expected = {
        **dict.fromkeys(("call", "own"), "rows"),
        **dict.fromkeys(
            ("in-step", "steps", "steps read-step", "steps read-step in-step"), "FAILED"
        ),
    }
    assert dict(zip(expected, await start("teardown", *expected), strict=True)) == expected


async def test_steps_and_calls_of_a_replay_fit_together(start):
    assert await start("stepped", "unfinished", "partial", "fallback") == ["12", "FAILED", "13"]


async def test_a_replay_repeats_no_item_undoes_no_refund_and_loses_no_failure(start):
    plain = map(start, ("chained", "forgets", "side_by_side", "tolerates"))
    undoing = (
        start("refunds", "step", "call", "detached"),
        start("undoes_own_error", "step", "call"),
    )
    found = await asyncio.gather(*plain, *undoing)
    assert found == [[len("1020")], [2], [[2, 1]], [[False, True]], ["FAILED"] * 3, ["FAILED"] * 2]


async def test_a_replay_observes_what_the_earlier_attempt_did_or_fails(start):
    races = ("timeout", "cancel", "done", "first", "wait", "as_completed", "error")
    same = (
        *(f"{race} step kill" for race in (*races, "async-first", "async-wait", "async-timeout")),
        *("as_completed call kill", "timeout step suspend", "error unrecorded kill"),
    )
    expected = {
        **dict.fromkeys(same, ["fast", "fast ", 2]),  # noqa: RUF024
        **dict.fromkeys(("own step kill", "own call kill", "own maybe kill"), "FAILED"),
    }
    assert dict(zip(expected, await start("races", *expected), strict=True)) == expected


async def test_so_it_does_with_detached_calls_and_with_a_standard_wait_for_all(start):
    races = "timeout", "done", "first", "as_completed"
    ways = *(f"{race} step kill detached" for race in races), "standard-all step kill"
    assert await start("races", *ways) == [["fast", "fast ", 2]] * len(ways)


async def test_an_order_that_is_not_recorded_is_refused_in_the_first_attempt(start, tmp_path):
    races = "standard-first", "standard-wait", "standard-as_completed", "callbacks"
    ways = *(f"{race} refused none" for race in races), "standard-first refused-call none"
    assert await start("races", *ways) == ["FAILED"] * len(ways)
    ledgers = [one.read_text() for one in tmp_path.glob("*-ledger")]
    assert ledgers == ["unrecorded_order "] * len(ways)


STEP_RACES = ("first", "shielded", "cancelled", "threads", "streams", "signals", "undone")


async def test_a_replay_observes_the_same_races_of_steps_and_signals(start):
    found = dict(zip(STEP_RACES, await start("step_races", *STEP_RACES), strict=True))
    assert found == {way: ["fast", "fast "] for way in STEP_RACES}


@pytest.mark.usefixtures("start")
async def test_so_does_a_script_but_it_retries_a_raised_error_that_no_compensation_follows(
    tmp_path,
):
    async def outcome(way: str) -> object:
        script = (
            f"import sys; sys.path.append({str(tmp_path / 'project')!r})\n"
            f"import flows; flows.current().set_output(flows.step_races.__wrapped__({way!r}))"
        )
        run = await client.runs.submit_job(TitanJob("script", script_content=script, retries=1))
        return await run.get_output("script") if await run.wait() == "COMPLETED" else "FAILED"

    expected = {way: ["fast", "fast "] for way in (*STEP_RACES, "alerts", "undeclared")}
    expected |= dict.fromkeys(("undone-raises", "batch", "asks-again"), "FAILED")
    async with AsyncClient() as client:
        found = await asyncio.gather(*map(outcome, expected))
    assert dict(zip(expected, found, strict=True)) == expected


async def test_a_job_with_a_checkpoint_finds_its_calls_and_confuses_no_equal_ones(start, tmp_path):
    expected = {
        **dict.fromkeys(("call", "detached"), ("trained", "x")),
        **dict.fromkeys(("equal", "equal-detached"), ("FAILED", "x")),
        "equal-below": ("FAILED", "xx"),
    }
    found = zip(expected, await start("trains", *expected), strict=True)
    assert {way: (output, (tmp_path / way).read_text()) for way, output in found} == expected


async def test_the_future_of_a_generator_gives_the_items_before_its_error(start):
    assert await start("reads_until_error") == [["a", "A"]]


async def test_an_independent_call_is_known_by_the_values_of_its_futures(start):
    found = await asyncio.gather(start("pays", "one", "map"), start("pays_below", "kept", "anew"))
    assert found == [[1, 1], [1, 2]]


@pytest.mark.usefixtures("start")
async def test_a_call_whose_result_a_step_holds_is_not_repaired(tmp_path):
    assert (await titan("deploy", "flows.py:holds", cwd=tmp_path / "project"))[0] == 0
    async with AsyncClient() as client:
        run = await client.pipelines.run("holds")
        assert await run.wait() == "FAILED"
        _, call = await client.jobs.list(run.id)
    for words in (("repair", run.id, "--job", call.id), ("rerun", run.id, "--from", call.id)):
        code, out, said = await titan(*words)
        assert (code != 0, "'get'" in out + said) == (True, True)
    assert (await titan("repair", run.id, "--wait"))[0] == 0


async def test_a_repair_continues_at_the_failure_on_request(start):
    assert await start("chain", repairs={"keep_completed": True}) == [[1, 2, 1]]
    assert await start("chain", repairs={}) == [[2, 2, 1]]


async def test_a_saga_is_right_after_a_kill_at_each_durable_write(start):
    ledgers, attempts = zip(*await start("saga", *map(str, range(1, 9))), strict=True)
    possible = {
        f"withdraw {paid} {sent} notify"
        for paid in ("deposit", "refund")
        for sent in ("ship", "expire")
    }
    assert set(ledgers) <= possible
    assert (attempts[0], attempts[-1]) == (2, 1)


async def test_a_repair_keeps_a_timeout_that_a_step_has_followed(start):
    assert await start("expires", repairs={}) == ["expired "]


async def test_a_killed_task_finds_the_failure_that_it_had_handled(start):
    assert await start("killed") == [[True, 1, 1, 1]]


async def test_a_retried_task_makes_its_calls_anew_unless_it_has_steps(start):
    expected = {  # the table, how often a call and an independent one ran, and the last attempt
        **dict.fromkeys(("own", "submit", "killed"), ["123", 2, 1, 2]),  # noqa: RUF024
        "step": ["123", 1, 1, 2],
    }
    assert dict(zip(expected, await start("loads", *expected), strict=True)) == expected


async def test_a_repaired_task_gives_what_an_undisturbed_one_gives(start):
    ways = ("rollback", "graph", "client", "independent")
    assert await start("undoes", *ways, repairs={}) == ["112", "1", "1", "1"]


async def test_a_task_ends_after_the_calls_that_its_callbacks_submit(start):
    assert await start("after_callbacks") == ["1"]


@pytest.mark.usefixtures("start")
async def test_every_command_gives_the_result_of_a_new_run_or_names_one_that_does(tmp_path):
    project, mended = tmp_path / "project", tmp_path / "mended"
    mended.mkdir()
    (mended / "flows.py").write_text((project / "flows.py").read_text().replace("* 10", "* 100"))
    assert (await titan("deploy", "flows.py:etl", cwd=project))[0] == 0
    expected = {  # the table, and how often the completed item and the independent call ran
        ("plain", "repair --job charge"): ["30;", 2, 2],
        ("plain", "rerun --code ."): ["300;", 2, 2],
        ("nested", "repair --keep-completed"): ["30;", 1, 1],
        ("nested", "retry {bad}"): ["30;", 2, 1],
        ("steps", "repair --job {good}"): ["30;", 2, 1],
        ("steps", "skip {bad}"): ["210;", 1, 1],  # A replay keeps the completed item.
    }

    async def outcome(way: str, command: str) -> object:
        run = await client.pipelines.run("etl", parameters={"way": way})
        assert await run.wait() == "FAILED"
        items = {one.state: one.id for one in await client.jobs.list(run.id) if ".clean." in one.id}
        verb, *rest = command.format(good=items["COMPLETED"], bad=items["FAILED"]).split()
        code, out, said = await titan(verb, run.id, *rest, cwd=mended)
        if verb in ("retry", "skip"):
            code, out, said = await titan(*(out + said).split("`")[1].split()[1:], cwd=mended)
        assert (code, await run.wait()) == (0, "COMPLETED"), out + said
        return await client.jobs.output(run.id, "etl")

    async with AsyncClient() as client:
        found = await asyncio.gather(*(outcome(*case) for case in expected))
    assert dict(zip(expected, found, strict=True)) == expected


@pytest.mark.usefixtures("start")
async def test_a_rerun_of_a_completed_task_revives_none_of_its_earlier_calls(tmp_path):
    assert (await titan("deploy", "flows.py:empties_between", cwd=tmp_path / "project"))[0] == 0
    async with AsyncClient() as client:
        run = await client.pipelines.run("empties_between")
        assert await run.wait() == "COMPLETED"
        await client.runs.rerun(run.id, from_="empties_between")
        assert await run.wait() == "COMPLETED"
        assert await client.jobs.output(run.id, "empties_between") == "1"
        assert [one.attempts for one in await client.jobs.list(run.id)] == [2, 1, 1, 1, 1]
