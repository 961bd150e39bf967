"""Queues a chain and a chord of detached calls, and stores their IDs."""

from datetime import date

import shop

from titan.sdk import TitanClient, task


@task(detach=True)
def total(orders: list[shop.Order]) -> int:
    return sum(order.day.day for order in orders)


fetch = shop.fetch.options(detach=True)
first = fetch.options(idempotency_key="first", delay="1s").submit(date(2020, 1, 4))
chain = shop.price.options(detach=True).submit(first)
chord = total.submit(fetch.map([date(2020, 1, 5), date(2020, 1, 6)]))
TitanClient().store.set("detached", f"{chain.id} {chord.id}")
