"""Drives the shop: its customers' requests, the kills, and the incidents in the order of a seed."""

from __future__ import annotations

import ast
import contextlib
import http.client
import itertools
import json
import os
import random
import shlex
import shutil
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from chaos.application import incidents
from chaos.application.checks import SECRETS, Call, check_calls, check_counts
from chaos.application.ledger import Ledger
from chaos.application.second_team import SecondTeam
from chaos.application.site import MASTERS, PATIENCE_S, WORKERS, Site, until
from chaos.checkers.violation import Violation
from chaos.joins import Broken
from chaos.network.base import free_ports
from titan.sdk import TitanClient

PROJECT = Path(__file__).with_name("project")
MODULES = ("catalog", "mail", "orders", "payments", "reports")
_READERS = 8
_KILL_CHANCE = 0.3


def everyday_tasks() -> list[str]:
    """Return the thirty tasks that customers cause. Incidents may add tasks in other modules."""
    return [
        f"{module}.{node.name}"
        for module in MODULES
        for node in ast.parse((PROJECT / "shop" / f"{module}.py").read_text()).body
        if isinstance(node, ast.FunctionDef) and node.decorator_list
    ]


class Trial:
    """What an incident works with. The short form has small sizes and no random kills."""

    client: TitanClient  # of the administrator, who also runs the shop

    def __init__(
        self,
        home: Path,
        *,
        seed: int,
        python: str,
        is_short: bool,
        say: Callable[[str], None],
        older_python: str = "",
    ) -> None:
        """With `older_python`, everything starts in that installation and is upgraded first."""
        self.python, self._upgrades = python, bool(older_python)
        self.is_short, self.say = is_short, say
        self.random = random.Random(seed)
        self.site = Site(home, python=older_python or python)
        self.project = home / "project"
        self.ledger = Ledger()
        self.second_team = SecondTeam(self.site, self.ledger)
        self.calls: list[Call] = []
        self.violations: list[Violation] = []
        self.happened: list[str] = []
        self._port = free_ports(1)[0]
        self._keys = itertools.count(1)

    # --- for incidents --------------------------------------------------------------------------

    def size(self, *, short: int, full: int) -> int:
        return short if self.is_short else full

    def call(self, task: str, *inputs: Call, **options: Any) -> Call:
        """Describe a call for `submit`. It gets the results of `inputs`."""
        return Call(task, f"call-{next(self._keys)}", inputs, options)

    def submit(self, calls: Sequence[Call]) -> Sequence[Call]:
        """Have the shop submit the calls in order. Each request is repeated until it is acknowledged."""
        count = self.size(short=4, full=50)
        for first in range(0, len(calls), count):
            self._request(calls[first : first + count])
        return calls

    def _request(self, calls: Sequence[Call]) -> None:
        body = [
            {
                "task": call.task,
                "key": call.key,
                "inputs": [one.id or one.key for one in call.inputs],
                "options": call.options,
            }
            for call in calls
        ]
        ids = until(lambda: self._post(body), what="the shop to acknowledge a request")
        for call in calls:
            call.id = ids[call.key]
        self.calls += calls

    def settle(self, calls: Iterable[Call]) -> Counter[str]:
        """Wait until the calls have ended, note their outcomes, and count their states."""
        with ThreadPoolExecutor(_READERS) as threads:
            return Counter(threads.map(self._settle, calls))

    def titan(self, *words: str, **how: Any) -> str:
        """Run an operator's command in the project's folder. A refusal ends the trial."""
        return self.site.titan(*words, cwd=self.project, **how)

    def expect(self, found: object, wanted: object, *, what: str) -> None:
        if found != wanted:
            self.violations.append(Violation("incident", f"{what}: {found}, not {wanted}"))

    def kill(self, name: str) -> None:
        """Kill a member and start it again."""
        self.say(f"  killing {name}")
        self.site.kill(name)
        self.site.start(name)
        self.leader()

    def maybe_kill(self) -> None:
        """Let the seed decide whether a worker or the leader dies at this point."""
        if not self.is_short and self.random.random() < _KILL_CHANCE:
            self.kill(self.random.choice([*WORKERS, self.leader()]))

    def leader(self) -> str:
        """Wait until all masters vote, and return the leader's name."""

        def look() -> str:
            self.site.check_alive()
            masters = self.client.cluster.status().masters
            roles = {one.address: one.role for one in masters if not one.is_learner}
            if sorted(roles.values()) != ["follower", "follower", "leader"]:
                return ""
            return next(name for name in MASTERS if roles[self.site.masters[name]] == "leader")

        return until(look, what="three masters", every_s=0.5)

    def restart_shop(self) -> None:
        """Serve the code that is in `project` now."""
        self._start_shop()

    # --- the course of a trial ------------------------------------------------------------------

    def run(self, *, duration_s: float, only: Sequence[str]) -> list[Violation]:
        """Go through every incident once, and then through more until the time is up."""
        names = list(only or incidents.names())
        with contextlib.closing(self.ledger), contextlib.closing(self.site):
            try:
                self._set_up()
                with self.client:
                    with self._customers():
                        if self._upgrades:
                            incidents.load(incidents.UPGRADE).happen(self)
                        self._live_through(names, until_s=time.monotonic() + duration_s)
                    self._judge()
            except Broken as error:
                self.violations.append(Violation("progress", str(error)))
        if missed := sorted(set(names) - set(self.happened)):
            self.violations.append(Violation("incidents", f"unfinished: {', '.join(missed)}"))
        return self.violations

    def _set_up(self) -> None:
        home = self.site.home
        shutil.copytree(PROJECT, self.project)
        self.site.found()
        (roots,) = home.glob("ada/**/roots.pem")
        os.environ["TITAN_CREDENTIALS"] = str(roots.parent)
        masters = self.site.masters.values()
        self.client = TitanClient(masters, deadline=PATIENCE_S, namespace="default")
        self.leader()
        self.titan("secrets", "set", SECRETS["mail"], stdin="first-mail-key")
        self.titan(
            "secrets", "set", SECRETS["payments"], "--pipeline", "*_card", stdin="first-payment-key"
        )
        (database := home / "database").mkdir()
        database.chmod(0o777)  # The shop runs as the user of jobs.
        self.site.env |= {
            "DJANGO_SETTINGS_MODULE": "shop.settings",
            "SHOP_LEDGER": self.ledger.url,
            "SHOP_DATABASE": str(database / "shop.sqlite3"),
        }
        self._start_shop()
        self.second_team.move_in()

    def _start_shop(self) -> None:
        words = ["-m", "gunicorn", "--preload", "--workers", "2", "--threads", "4", "shop.wsgi"]
        shop = {
            "id": "shop",
            "type": "service",
            "command": f"exec {shlex.join([self.site.python, *words])} --bind $TITAN_BIND_HOST:$PORT",
            "port": 0,
            "publish": self._port,
            "env_file": "shop.env",
            "resources": {"slots": 0},
            "health": {"min_healthy": 0, "start_period": PATIENCE_S},
        }
        names = [one for one in self.site.env if one.startswith(("DJANGO_", "SHOP_"))]
        (self.project / "shop.env").write_text(
            "".join(f"{one}={self.site.env[one]}\n" for one in names)
        )
        (self.project / "shop.yaml").write_text(json.dumps({"jobs": [shop]}))
        self.titan("services", "deploy", "shop.yaml", "--timeout", str(PATIENCE_S))

    def _live_through(self, names: list[str], *, until_s: float) -> None:
        while True:
            for name in self.random.sample(names, len(names)):
                if len(self.happened) >= len(names) and time.monotonic() > until_s:
                    return
                self.say(f"{name}, after {len(self.calls)} calls")
                incidents.load(name).happen(self)
                self.ledger.refuses = lambda _: False
                self.second_team.await_next_night()
                self.happened.append(name)
                self.maybe_kill()

    @contextlib.contextmanager
    def _customers(self) -> Iterator[None]:
        """Keep single calls, chains and chords coming."""
        closed, draw = threading.Event(), random.Random(self.random.random())
        tasks = everyday_tasks()

        def visit() -> None:
            while not closed.wait(2 if self.is_short else 0.2):
                calls = [self.call(task) for task in draw.sample(tasks, draw.randint(1, 3))]
                if draw.random() < 0.2:
                    calls.append(self.call(draw.choice(tasks), *calls))
                self.submit(calls)

        with ThreadPoolExecutor(1) as thread:
            visiting = thread.submit(visit)
            try:
                yield
            finally:
                closed.set()
            visiting.result()

    def _post(self, body: object) -> dict[str, str]:
        shop = http.client.HTTPConnection("127.0.0.1", self._port, timeout=PATIENCE_S)
        with contextlib.closing(shop), contextlib.suppress(ConnectionError, TimeoutError):
            shop.request("POST", "/calls", json.dumps(body))
            answer = shop.getresponse()
            if answer.status == 202:
                return json.load(answer)
            if answer.status != 503:
                raise Broken(f"the shop answered {answer.status}; see its log")
        return {}

    def _settle(self, call: Call) -> str:
        def final_state() -> str:
            run = self.client.runs.get(call.run)
            return run.state if run.over else ""

        call.state = until(final_state, what=f"the end of {call.task} {call.id}")
        call.result = self.client.future(call.id).result() if call.state == "COMPLETED" else None
        return call.state

    def _judge(self) -> None:
        self.settle(self.calls)
        self.site.check_alive()
        runs = self.client.runs.list(2 * len(self.calls), origin="detached")
        self.violations += check_calls(self.calls, self.ledger.entries)
        self.violations += check_counts(self.calls, Counter((one.name, one.state) for one in runs))
        self.violations += self.second_team.check()
