"""Queues calls of a module's task and of a script's, which has its own class and global."""

import dataclasses
from datetime import date

import shop

from titan.sdk import TitanClient, pipeline, task

UNITS = {"a": "apples"}


@dataclasses.dataclass
class Label:
    item: str


@task
def describe(order: shop.Order, label: Label) -> str:
    return f"{order.items[label.item]} {UNITS[label.item]} on {order.day}"


if __name__ == "__main__":
    with pipeline("calls") as graph:
        describe(shop.fetch(date(2020, 1, 3)), Label("a"))
    TitanClient().submit_pipeline(graph)
