"""Plays cells on a cluster of real processes, as their user and operator.

Cells with the same event play together, so that one lost worker or one new secret serves them all. The
stage checks that each event has happened, and leaves all judgement of the outcome to `model.py`.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import os
import shutil
import sys
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

import psutil

from tests.cluster.cluster import NO_ENGINE, Cluster, kill, running, titan, wait_until
from tests.replay import model
from tests.replay.project import ledger
from tests.replay.table import EVENTS, Cell
from titan.cli import local
from titan.errors import Conflict, TitanError
from titan.exec.datadir import WARDENS
from titan.exec.handover.inheritance import dismiss

# An interpreter of another version that has Titan installed, as in `make test-oldest`.
OTHER_PYTHON = next(iter(os.environ.get("TITAN_TEST_CLIENTS", "").split()), "")
GROUP_CELLS_MAX = 24
PATIENCE_S = 120  # for a group on a busy machine
ENDED = ("COMPLETED", "FAILED", "DEAD", "CANCELLED", "SKIPPED")


@dataclass
class Played:
    cell: Cell
    ledger: Path
    run: str = ""
    job: str = ""
    trouble: str = ""  # why the cell could not be played to its end
    outcome: model.Outcome | None = None
    log: str = ""

    @property
    def violation(self) -> str:
        return self.trouble.partition(":")[0] or model.violation(self.cell, self.outcome)

    def noted(self, name: str) -> list[str]:
        return ledger.noted(self.ledger, name)

    def report(self) -> str:
        def shown(outcome: model.Outcome) -> str:
            return f"{outcome.state} {outcome.result!r} {dict(sorted(outcome.ledger.items()))}"

        lines = [f"seen:    {shown(self.outcome)}"]
        lines += [f"allowed: {shown(one)}" for one in model.allowed(self.cell)]
        lines += [*self.trouble.splitlines(), *self.log.splitlines()[-6:]]
        return "\n    ".join([f"{self.cell}: {self.violation}", *lines])


class Stage:
    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster, self.client, self.folder = cluster, cluster.client, folder
        self.numbers = itertools.count()
        self.project, self.new_code = folder / "project", folder / "new-code"
        for copy in self.project, self.new_code:
            source = Path(ledger.__file__).parent
            shutil.copytree(source, copy, ignore=shutil.ignore_patterns("__pycache__"))
        program = self.new_code / "program.py"
        program.write_text(program.read_text().replace("first edition", "second edition"))
        (folder / "ledgers").mkdir()
        (folder / "bin").mkdir()
        for name in "sh", "bash":
            (folder / "bin" / name).symlink_to(shutil.which(name))

    async def play(self, cells: list[Cell]) -> list[Played]:
        """Play cells that have the same event."""
        event = cells[0].event
        group = [Played(one, self.folder / f"ledgers/cell-{next(self.numbers)}") for one in cells]
        is_upgrade = event == "another_python"
        if is_upgrade or not self.cluster.workers:
            await self.replace_worker(OTHER_PYTHON if is_upgrade else sys.executable)
        if event == "new_secret":
            await self.client.secrets.set("API_KEY", "expired-dummy-key")
        await self.launch(group)
        approving = asyncio.create_task(self.approve(group), name="approve refunds")
        try:
            await self.each(group, self.reach_interruption)
            await self.finish_mail()
            waiting = [one for one in group if one.noted("interrupted")]
            if event == "new_secret":
                await self.client.secrets.set("API_KEY", "valid-dummy-key")
            elif is_upgrade or event == "lost_worker":
                await self.replace_worker(sys.executable)
                await self.each(waiting, self.see_death)
            await self.each(waiting, self.resume)
            await self.each(group, self.reach_end)
            await self.finish_mail()
        finally:
            approving.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await approving
        await asyncio.gather(*map(self.observe, group))
        return group

    async def each(self, group: list[Played], act) -> None:
        async def one_cell(one: Played) -> None:
            try:
                await act(one)
            except (AssertionError, TitanError) as error:
                one.trouble = f"could not {act.__name__.replace('_', ' ')}: {error}"

        await asyncio.gather(*(one_cell(one) for one in group if not one.trouble))

    async def replace_worker(self, python: str) -> None:
        """Lose the worker with all its processes and files, and start one that finds no other Python."""
        processes = self.cluster.processes
        for old in processes.workers:
            kill(old)
            await asyncio.to_thread(dismiss, self.cluster.data / old.name / WARDENS)
        name = f"worker-{next(self.numbers)}"
        arguments = ["worker", "--masters", self.cluster.addresses[0], "--name", name, *NO_ENGINE]
        arguments += ["--data", str(self.cluster.data / name), "--lost-after", "0"]
        arguments += ["--slots", str(4 * GROUP_CELLS_MAX)]
        env = {
            "PATH": f"{Path(python).parent}:{self.folder / 'bin'}",
            "UV_PYTHON_DOWNLOADS": "never",
            "UV_PYTHON_INSTALL_DIR": str(self.folder / "none"),
        }
        worker = local.Member(name, arguments, log=self.cluster.data / f"{name}.log", env=env)
        processes.workers[:] = [worker]
        with mock.patch.object(sys, "executable", python):
            worker.start()
        await wait_until(
            self.client.workers.list,
            lambda workers: [one.name for one in workers if one.state == "online"] == [name],
            timeout_s=PATIENCE_S,
        )

    async def launch(self, group: list[Played]) -> None:
        cells = json.dumps([[str(one.ledger), *one.cell] for one in group])
        env = {"TITAN_MASTERS": self.cluster.addresses[0]}
        http = self.cluster.masters[0].http
        code, out, err = await titan(
            "launch.py", http, cells, cwd=self.project, env=env, timeout_s=PATIENCE_S
        )
        assert code == 0, out + err
        for one in group:
            [one.run] = one.noted("run")
            one.job = (await self.client.jobs.list(one.run))[0].id

    async def approve(self, group: list[Played]) -> None:
        asking = {one.run: one for one in group if "wait:approval" in one.cell.actions}
        while asking:
            for gate in await self.client.gates.list():
                if gate.run in asking and gate.message.startswith("refund"):
                    ledger.write(asking[gate.run].ledger, "approved")
                    await self.client.gates.approve(gate.run, gate.id)
            await asyncio.sleep(0.2)

    async def signal(self, one: Played, payloads: range) -> None:
        if "signal:read" in one.cell.actions:
            with contextlib.suppress(Conflict):  # The job has ended, which the model judges.
                for payload in payloads:
                    await self.client.runs.signal(one.run, "paid", payload)
            ledger.note(one.ledger, "signalled")

    async def wait_for(self, one: Played, is_enough) -> None:
        """Until the job has ended, or it is enough. Many cells wait at once, so each looks seldom."""
        try:
            async with asyncio.timeout(PATIENCE_S):
                while True:
                    job = await self.client.jobs.get(one.run, one.job)
                    if job.state in ENDED or is_enough(job):
                        return
                    await asyncio.sleep(0.5)
        except TimeoutError:
            raise AssertionError(f"the job stayed {job.state} ({job.reason})") from None

    async def reach_interruption(self, one: Played) -> None:
        await self.signal(one, model.SIGNALS)
        await self.wait_for(one, lambda _: one.noted("interrupted") or one.noted("result"))
        if one.cell.event in ("repair", "new_code", "new_secret") and one.noted("interrupted"):
            await self.cluster.wait_over(one.run, timeout_s=PATIENCE_S)
        elif one.cell.event == "suspension":
            await self.wait_for(one, lambda job: not job.live)

    async def see_death(self, one: Played) -> None:
        async def is_alive() -> bool:
            with contextlib.suppress(psutil.NoSuchProcess):
                return psutil.Process(int(*one.noted("interrupted"))).status() != "zombie"
            return False

        await wait_until(is_alive, lambda alive: not alive, timeout_s=PATIENCE_S)

    async def resume(self, one: Played) -> None:
        event, _, form = one.cell.then.partition(":")
        code = self.new_code if event == "new_code" else None
        if one.cell.then == "suspension:signal":
            await self.client.runs.signal(one.run, "resume")
        elif one.cell.then == "suspension:approval":
            [gate] = await self.client.gates.list(one.run)
            await self.client.gates.approve(one.run, gate.id)
        elif form == "rerun":
            await self.client.runs.rerun(one.run, code=code)
        elif form == "retry":
            await self.client.jobs.retry(one.run, one.job)
        elif form in ("repair", "start_over"):
            done = await self.client.runs.repair(one.run, code=code, start_over=form != "repair")
            assert not done.refused, [refusal.why for refusal in done.refused]
            if form == "start_over":
                await self.signal(one, model.SIGNALS_AFTER_START_OVER)

    async def reach_end(self, one: Played) -> None:
        await self.wait_for(one, lambda _: one.noted("result"))
        if one.cell.event == "another_python":
            pythons = one.noted("python")
            assert len(set(pythons)) == len(pythons), f"the minor versions were {pythons}"

    async def finish_mail(self) -> None:
        """A detached call that is lost with its worker may rightly run twice, and a late one be missed."""
        await wait_until(
            lambda: self.client.runs.list(4 * GROUP_CELLS_MAX, pipeline="mail"),
            lambda runs: all(run.over for run in runs),
            timeout_s=PATIENCE_S,
        )

    async def observe(self, one: Played) -> None:
        job = await self.client.jobs.get(one.run, one.job)
        if job.state == "COMPLETED":
            result = await self.client.jobs.output(one.run, one.job)
        elif one.noted("refused"):
            result = one.noted("refused")[0]
        else:
            result = json.loads([*one.noted("result"), "null"][0])
        one.outcome = model.Outcome(job.state, result, Counter(ledger.read(one.ledger)))
        if one.violation:
            with contextlib.suppress(TitanError):  # The log may be lost with its worker.
                one.log = await self.client.jobs.logs(one.run, one.job)
        if job.state not in ENDED:
            await self.client.runs.cancel(one.run)


async def play(cells: list[Cell], folder: Path) -> AsyncIterator[Played]:
    """Play the cells on a new cluster in this folder."""
    async with running(Cluster(folder / "cluster", masters=1, workers=0, slots=0)) as cluster:
        await cluster.wait_http()
        await cluster.client.secrets.set("API_KEY", "valid-dummy-key")
        stage = Stage(cluster, folder)
        for event in EVENTS:
            # Cells of one kind share warm processes.
            chosen = sorted(cell for cell in cells if cell.event == event)
            for group in itertools.batched(chosen, GROUP_CELLS_MAX, strict=False):
                for played in await stage.play(list(group)):
                    yield played
