"""Tasks in a module, and what the other programs share."""

import collections
import dataclasses
import os
import signal
from datetime import date
from pathlib import Path

from titan.sdk import current, step, task

SETTINGS = {"rate": 1}


@dataclasses.dataclass
class Order:
    day: date
    items: collections.Counter


def effect(name):
    """Count work that must happen only once."""
    current().client.store.incr(f"effects/{current().run}/{name}")


def interrupt(while_paused=lambda: None):
    """Kill the first attempt. The retry waits until a test resumes the run."""
    me = current()
    if me.number == 1:
        me.client.pause(me.run)
        while_paused()
        os.kill(os.getpid(), signal.SIGKILL)


@task
def fetch(day: date) -> Order:
    effect(f"fetch {day}")
    return Order(day, collections.Counter("abca"))


@task
def price(order: Order) -> str:
    return f"{order.day} {order.items['a'] * SETTINGS['rate']} {os.environ.get('CURRENCY')}"


def invoice(order: Order) -> Order:
    effect("invoice")
    Path("invoice.txt").write_text("paid")
    return order


@task(retries=1)
def billing(day: date, is_killed: bool = False) -> str:
    order = step("invoice", invoice, fetch.submit(day).result())
    SETTINGS["rate"] = 5
    os.environ["CURRENCY"] = "EUR"

    def queue_call():
        price.submit(order)
        while len(current().client.jobs.list(current().run)) < 3:
            pass

    if is_killed:
        interrupt(queue_call)
    return f"{price.submit(order).result()} {Path('invoice.txt').read_text()}"
