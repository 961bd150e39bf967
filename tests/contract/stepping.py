"""Programs with steps, which `test_steps.py` runs as scripts and as tasks."""

import asyncio
import contextlib
import itertools
import os
import signal
import sqlite3
import sys
import time
from pathlib import Path

from titan.sdk import current, step, task
from titan.sdk.session import Session


def effect(name):
    with Path(os.environ["EFFECTS"]).open("a") as file:
        print(name, file=file)


def is_first():
    return current().number == 1


def die_once():
    if is_first():
        os.kill(os.getpid(), signal.SIGKILL)


def die_at_write(point, *, is_before):
    write, count, turn = Session.write, itertools.count(1), asyncio.Lock()

    async def counted(client, command, **how):
        async with turn:
            is_due = next(count) == point
            if is_due and is_before:
                die_once()
            answer = await write(client, command, **how)
            if is_due:
                die_once()
            return answer

    Session.write = counted


def fail_once(name):
    effect(name)
    if is_first():
        raise ConnectionError


def decline():
    effect("decline")
    raise KeyError("declined")


def append(name, text):
    effect(text)
    Path(name).parent.mkdir(exist_ok=True)
    with Path(name).open("a") as file:
        file.write(text)
    return Path(name).resolve()


def chapters():
    for text in "one", "two":
        step("chapter", files="book")(append, "book/text", text)


def words():
    append("book/text", "end")
    yield from "ab"


async def pages():
    async def page(name):
        append(name, name)

    await asyncio.gather(*(step("page", files=[name])(page, name) for name in ("left", "right")))


def workload(point):
    """Use every kind of step. A negative point is the moment before that write."""
    die_at_write(abs(int(point)), is_before=int(point) < 0)
    with contextlib.closing(sqlite3.connect("rows.db")) as database:
        database.execute("create table rows (number)")

        def insert(number):
            effect(f"row{number}")
            with database:
                database.execute("insert into rows values (?)", (number,))

        for number in 1, 2:
            step("insert", key=number, files=[Path("rows.db")])(insert, number)
        [(total,)] = database.execute("select sum(number) from rows")
    title = step("title", files="book")(append, "book/text", "title")
    step("chapters", chapters)
    try:
        step("pay", decline)
    except KeyError:
        step("reimburse", undoes="insert")(effect, "reimburse")
    letters = "".join(step("words", files="book")(words))
    asyncio.run(pages())
    step("remove", files="left")(os.remove, "left")
    return [total, title.read_text(), letters, Path("left").exists(), Path("right").read_text()]


def order(name, *undoes):
    step("charge", effect, "charge")
    try:
        step("ship", fail_once, "ship")
    except ConnectionError:
        step(name, undoes=undoes)(effect, name)
        raise
    step("close", effect, "close")


def undeclared_refund():
    step("charge", effect, "charge")
    try:
        step("ship", fail_once, "ship")
    except ConnectionError:
        step("refund", effect, "refund")
        raise


def timestamp(*_):
    step("charge", stamped, time.time())
    die_once()


def stamped(_time):
    effect("charge")


def stage(name, *_):
    step("configure", int)
    step("load", effect, name)
    if name == "b":
        die_once()
    step("index", effect, name.upper())


def interrupted_refund(how):
    def interrupted():
        die_once() if how == "killed" else fail_once("try")
        effect("refund")

    step("charge", effect, "charge")
    try:
        step("ship", fail_once, "ship")
    except ConnectionError:
        step("refund", key=1, undoes="charge")(interrupted)
        raise


def unrecorded_error():
    step("charge", effect, "charge")
    if is_first():
        step("refund", undoes="charge")(effect, "refund")
        raise ConnectionError
    step("ship", effect, "ship")


def nested(name, *arguments):
    step("outer", globals()[name], *arguments)


def refund():
    step("refund", undoes="charge")(effect, "refund")


def wrapped_refund():
    step("charge", effect, "charge")
    try:
        fail_once("check")
    except ConnectionError:
        step("compensate", refund)
        raise
    step("ship", effect, "ship")


def skipped_refund():
    """A resumed graph skips its finished nodes, which are parts of one step."""
    if is_first():
        current()._find_parts_with(lambda: "node")
        refund()
        current()._find_parts_with(str)
    step("mail", fail_once, "mail")


def concurrent(how):
    """One task fails to ship, and then another undoes a reservation."""
    has_shipped = asyncio.Event()

    async def ship():
        if how not in ("shared", "earlier"):
            step("reserve", str, "shipped")
        try:
            step("ship", fail_once, "ship")
        except ConnectionError as error:
            return error
        finally:
            has_shipped.set()

    async def cancel():
        if how == "earlier":
            await has_shipped.wait()
        step("reserve", str, "declined")
        error = await asyncio.create_task(ship()) if how == "child" else None
        await has_shipped.wait()
        if how == "unprompted":
            return step("release", undoes="reserve")(effect, "release")
        try:
            step("pay", decline)
        except KeyError:
            step("release", undoes="reserve")(effect, "release")
        return error

    async def main():
        for error in await asyncio.gather(cancel(), *([] if how == "child" else [ship()])):
            if error:
                raise error

    asyncio.run(main())


def fallback():
    try:
        step("card", fail_once, "card")
    except ConnectionError:
        step("invoice", effect, "invoice")
        step("mail", fail_once, "mail")


def batch():
    errors = []
    for name, work in ("a", fail_once), ("b", effect):
        try:
            step("load", undoes=[])(work, name)
            step("index", undoes=[])(effect, name.upper())
        except ConnectionError as error:
            errors.append(error)
    if errors:
        raise ExceptionGroup("failed items", errors)


def timeout():
    async def answer():
        await asyncio.sleep(3600 * is_first())
        effect("answer")

    async def main():
        try:
            async with asyncio.timeout(0.1 if is_first() else None):
                await step("ask", answer)
        except TimeoutError:
            step("alert", undoes=[])(effect, "alert")
            raise

    asyncio.run(main())


def undeclared():
    step("write", append, "notes", "write")
    die_once()
    return Path("notes").exists()


def run(name, *arguments):
    return globals()[name](*arguments)


@task(retries=1)
def as_task(case: str, effects: str):
    os.environ["EFFECTS"] = effects
    return run(*case.split())


if __name__ == "__main__":
    current().set_output(run(*sys.argv[1:]))
