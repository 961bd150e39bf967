"""A saved task that is killed after a nested call and a step with a file."""

from datetime import date
from pathlib import Path

from shop import fetch, interrupt, invoice, price

from titan.sdk import step, task


@task(retries=1)
def billing(day: date, is_killed: bool = False) -> str:
    order = step("invoice", files=["invoice.txt"])(invoice, fetch.submit(day).result())
    if is_killed:
        interrupt()
    return f"{price.submit(order).result()} {Path('invoice.txt').read_text()}"
