"""The program of every cell. The action `kind:form` is the function `kind_form`.

Each gets the ledger's path and its place in the program. New code is this file with another edition,
which also changes the bytecode of the steps and calls that name one.
"""

import asyncio
import concurrent.futures
import datetime
import logging
import os
import queue
import sys
import threading
import time
from pathlib import Path

from ledger import note, noted, read, wait_until, write

import titan.sdk
from titan.errors import Conflict, TimedOut
from titan.sdk import current, step, task

EDITION = "first edition"
now = 0.0  # when this attempt began


def charge(ledger, *details):
    logging.debug("first edition: %s", details)
    return write(ledger, "charged")


def prices(ledger):
    """Equal in every attempt. The numbers collide in a set, so their order is that of insertion."""
    articles = sorted((8, 16, 24), reverse=bool(noted(ledger, "interrupted")))
    return {article: article * 2 for article in set(articles)}


class Billing:
    def __init__(self):
        self.key = os.environ["API_KEY"]

    def charge(self, ledger):
        return charge(ledger)


@task(keep_warm="10m")
def work(ledger, effect, *details):
    logging.debug("first edition: %s", details)
    return write(ledger, effect)


@task(keep_warm="10m")
def work_with_step(ledger):
    return step("charge", charge, ledger)


@task(keep_warm="10m")
def tax(amount):
    return amount // 5


@task(detach=True, keep_warm="10m")
def mail(ledger, effect):
    return write(ledger, effect)


@task(keep_warm="10m")
def quote(ledger, name, place):
    if name == "slow":
        wait_until(lambda: len(noted(ledger, f"chosen {place}")) >= read(ledger).count("started"))
    write(ledger, f"quoted {name}")
    return name


@task(state=["count"])
class Visits:
    def __init__(self):
        self.count = 0

    def add(self, ledger):
        write(ledger, "added")
        self.count += 1
        return self.count


# --- actions --------------------------------------------------------------------------------------


def step_plain(ledger, place):
    return step("charge", charge, ledger)


def step_global(ledger, place):
    return step("charge", lambda: charge(ledger, "first edition", now))


def step_namesake(ledger, place):
    return step("charge", lambda: charge(ledger, datetime.datetime.now()))


def step_secret(ledger, place):
    return step("charge", Billing().charge, ledger)


def step_dict(ledger, place):
    return step("charge", charge, ledger, prices(ledger))


def step_nested(ledger, place):
    return step("order", step_plain, ledger, place)


def step_keyed(ledger, place):
    def send(side):
        return step("send", key=side)(lambda: write(ledger, side) and side)

    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        return list(pool.map(send, ("left", "right")))


def step_threads(ledger, place):
    has_begun, may_end = threading.Event(), threading.Event()

    def send(side):
        def deliver():
            write(ledger, side)
            if side == "left":
                has_begun.set()
                may_end.wait()

        step("send", deliver)

    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        left = pool.submit(send, "left")
        left.add_done_callback(lambda _: has_begun.set())
        has_begun.wait()
        try:
            pool.submit(send, "right").result()
        finally:
            may_end.set()
        left.result()


def step_asyncio(ledger, place):
    async def main():
        has_begun, may_end = asyncio.Event(), asyncio.Event()

        async def send(side):
            async def deliver():
                write(ledger, side)
                if side == "left":
                    has_begun.set()
                    await may_end.wait()

            await step("send", deliver)

        left = asyncio.create_task(send("left"))
        left.add_done_callback(lambda _: has_begun.set())
        await has_begun.wait()
        try:
            await asyncio.create_task(send("right"))
        finally:
            may_end.set()
            await left

    asyncio.run(main())


def call_plain(ledger, place):
    return work.submit(ledger, "called").result()


def call_dict(ledger, place):
    return work.submit(ledger, "called", prices(ledger)).result()


def call_after_direct(ledger, place):
    return work.submit(ledger, "called", tax(100)).result()


def call_with_step(ledger, place):
    return work_with_step.submit(ledger).result()


def detached_awaited(ledger, place):
    return mail.submit(ledger, "mailed").result()


def detached_forgotten(ledger, place):
    mail.submit(ledger, "posted")


def object_add(ledger, place):
    return Visits.options(key=Path(ledger).name).bind().add.submit(ledger).result()


def wait_approval(ledger, place):
    return bool(current().request_approval("refund", {"amount": 5}, suspend_after=None))


def wait_sleep(ledger, place):
    current().suspend_after("1h")
    current().sleep(0.2)


def race(ledger, place, first_of):
    offers = [quote.submit(ledger, name, place) for name in ("slow", "fast")]
    time.sleep(1)  # other work, during which a replay finds both results
    winner = first_of(offers).result()
    note(ledger, f"chosen {place}")
    for offer in offers:
        offer.result()
    step("book", key=place)(write, ledger, f"booked {winner}")
    return winner


def recorded(name):
    """Release 0.7.0 records the standard functions, and the table must find its faults too."""
    return getattr(titan.sdk, name, None) or getattr(concurrent.futures, name)


def first_by(wait):
    def first_of(offers):
        done, _ = wait(offers, return_when=concurrent.futures.FIRST_COMPLETED)
        return next(offer for offer in offers if offer in done)

    return first_of


def wait_first(ledger, place):
    return race(ledger, place, first_by(recorded("wait")))


def wait_as_completed(ledger, place):
    return race(ledger, place, lambda offers: next(recorded("as_completed")(offers)))


def wait_standard(ledger, place):
    return race(ledger, place, first_by(concurrent.futures.wait))


def wait_callback(ledger, place):
    def first_of(offers):
        ready = queue.SimpleQueue()
        for offer in offers:
            offer.add_done_callback(ready.put)
        return ready.get()

    return race(ledger, place, first_of)


def signal_read(ledger, place):
    wait_until(lambda: noted(ledger, "signalled"))
    try:
        return current().wait_signal("paid", timeout=15).payload
    except TimedOut:
        return "no signal"


def checkpoint_train(ledger, place):
    state = current().checkpoint_dir / f"epoch-{place}"
    first = int(state.read_text()) if state.exists() else 0
    for epoch in range(first, 2):
        write(ledger, "trained")
        state.write_text(str(epoch + 1))
        current().checkpoint()
    return first


# --- the program ----------------------------------------------------------------------------------


def interrupt(ledger, then):
    event, _, form = then.partition(":")
    if is_first := not noted(ledger, "interrupted"):
        note(ledger, "interrupted", os.getpid())
    if then == "suspension:approval":
        current().request_approval("resume")
    elif then == "suspension:signal":
        current().suspend_after(0)
        current().wait_signal("resume")
        current().suspend_after("1h")
    elif event == "new_code" and EDITION.startswith("first"):
        raise NameError("a mistake in the last line")
    elif event == "new_secret" and os.environ["API_KEY"].startswith("expired"):
        raise PermissionError("the key has expired")
    elif is_first and event in ("lost_worker", "another_python"):
        wait_until(lambda: False)
    elif is_first and form == "exit":
        os._exit(1)
    elif is_first:
        raise ConnectionError("the mail server is down")


def play(ledger: str, actions: list[str], then: str):
    global now
    now = time.time()
    write(ledger, "started")
    note(ledger, "python", sys.version_info.minor)
    try:
        values = [globals()[one.replace(":", "_")](ledger, n) for n, one in enumerate(actions)]
    except Conflict as error:
        note(ledger, "refused", error.reason)
        raise
    interrupt(ledger, then)
    values += [signal_read(ledger, 0) for action in actions if action == "signal:read"]
    step("close", write, ledger, "closed")
    return values


@task
def order(ledger: str, actions: list[str], then: str):
    return play(ledger, actions, then)


@task(state=["orders"])
class Desk:
    def __init__(self):
        self.orders = 0

    def order(self, ledger, actions, then):
        self.orders += 1
        values = play(ledger, actions, then)
        assert self.orders == 1, "an unfinished call has changed the state"
        return values
