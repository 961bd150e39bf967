"""What the incidents of the page "When a queue backs up" share: its commands, and its task `deliver`."""

from __future__ import annotations

import contextlib
import re
import shlex
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from chaos.application.checks import Call
from chaos.application.site import until
from chaos.application.trial import Trial

PAGE = Path(__file__).parents[2] / "docs/operate/queues.md"
_CALLS_PER_REQUEST = 100
_REQUESTS_AT_ONCE = 7  # The shop has eight threads, and its customers need one.


def follow(trial: Trial, command: str, *, group: str = "", page: Path = PAGE) -> str:
    """Run a command that the page shows."""
    lines = [line.strip().removeprefix("$ ") for line in page.read_text().splitlines()]
    trial.expect(command in lines, True, what=f"whether the page has `{command}`")
    return trial.titan(*shlex.split(command.replace("GROUP", group))[1:])


def deliveries(trial: Trial, count: int, **options: Any) -> list[Call]:
    calls = [trial.call("shipping.deliver", **options) for _ in range(count)]
    parts = [calls[at : at + _CALLS_PER_REQUEST] for at in range(0, count, _CALLS_PER_REQUEST)]
    with ThreadPoolExecutor(_REQUESTS_AT_ONCE) as threads:
        list(threads.map(trial.submit, parts))
    return calls


def await_idle(trial: Trial) -> None:
    until(lambda: not trial.client.tasks.get("deliver").running, what="the running deliveries")


def release(trial: Trial, *, table: str) -> None:
    """Deploy code that reads this table."""
    module = trial.project / "shop/shipping.py"
    module.write_text(re.sub(r"TABLE = .*", f"TABLE = {table!r}", module.read_text()))
    trial.restart_shop()


def migrate(trial: Trial, statement: str) -> None:
    with contextlib.closing(sqlite3.connect(trial.site.env["SHOP_DATABASE"], timeout=60)) as db:
        db.execute(statement)
