"""The leader and then a worker die while an order is in its second step."""

import threading

from chaos.application.ledger import Entry
from chaos.application.site import PATIENCE_S, until
from chaos.application.trial import Trial


def happen(trial: Trial) -> None:
    order, released = trial.call("orders.place_order"), threading.Event()

    def hold(entry: Entry) -> bool:
        return entry.key == order.key and entry.step == 2 and not released.wait(PATIENCE_S)

    def count_second_steps() -> int:
        return sum(entry.step == 2 for entry in trial.ledger.of(order.key))

    trial.ledger.refuses = hold
    trial.submit([order])
    until(count_second_steps, what="the order's second step")
    trial.kill(trial.leader())
    worker = until(lambda: trial.client.jobs.get(order.run, order.name).worker, what="its worker")
    trial.kill(trial.client.workers.get(worker).name)
    until(lambda: count_second_steps() > 1, what="the order's next attempt")
    released.set()
    trial.expect(trial.settle([order]), {"COMPLETED": 1}, what="the interrupted order")
