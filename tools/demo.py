"""The whole of Titan in half a minute: `make demo`.

Starts three masters and two workers as processes on loopback, submits the word count, kills the leader
with SIGKILL in the middle, shows who took over and that no running job was started again, and checks
the result against a count of the same files in one process. Exits with 0 only if both are equal and
nothing was started twice. Every process is gone at the end; so is the data.
An argument names another copy of `examples/wordcount`.
"""

from __future__ import annotations

import asyncio
import json
import runpy
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path
from types import SimpleNamespace

from titan.api.jobs import JobView
from titan.cli.ask import worker_names
from titan.cli.display.progress import Progress, progress
from titan.cli.local import LocalCluster, Member, quiet_ports
from titan.cli.output import print_table, say, styled
from titan.cli.servers.up import wait_ready
from titan.cli.text import Styled
from titan.ids import JobId
from titan.sdk import AsyncClient

EXAMPLE = Path(__file__).parents[1] / "examples/wordcount"
KILL_WHEN_OVER = 4  # jobs: the first mappers have ended, the next ones are in the middle of it
INTO_THE_WORK_S = 1.0  # so that nobody can say they had hardly begun
RUN_TIMEOUT_S = 120


class Demo:
    """One showing: a cluster, a run, a kill."""

    def __init__(self, cluster: LocalCluster, client: AsyncClient, example: Path) -> None:
        self.example = example
        self.cluster = cluster
        self.client = client
        self.run = ""
        self.gap_s = 0.0  # from the kill to the next accepted write

    async def play(self) -> bool:
        """Whether everything was as promised."""
        await self._open()
        handle = await self.client.runs.submit_yaml(self.example / "pipeline.yaml")
        self.run = str(handle)
        self._title("a map-reduce of 14 jobs")
        with progress(names=await worker_names(self.client)) as shown:
            shown.say("run ", Styled(self.run, "bold"))
            async with asyncio.timeout(RUN_TIMEOUT_S), asyncio.TaskGroup() as group:
                midway = asyncio.Event()
                group.create_task(self._show(shown, midway), name="show")
                kill = group.create_task(self._kill_leader(shown, midway), name="kill")
        before = kill.result()
        return await self._close(before)

    def _title(self, text: str) -> None:
        say(Styled(f"── {text}", "bold cyan"))

    async def _open(self) -> None:
        self._title("three masters, two workers, one machine")
        started = time.monotonic()
        self.cluster.start()
        await wait_ready(self.cluster, stop=asyncio.Event())
        leader = await self._leader()
        for member in self.cluster.masters:
            role = styled("leader" if member is leader else "follower")
            say(
                f"  {member.name}  pid {member.pid:<7} {member.address}  http://{member.http}  ",
                role,
            )
        for member in self.cluster.workers:
            say(f"  {member.name}  pid {member.pid:<7} two slots")
        say(f"  ready after {time.monotonic() - started:.1f} s, data on disk\n")

    async def _show(self, shown: Progress, midway: asyncio.Event) -> None:
        async for change in self.client.runs.watch(self.run):
            shown.update(change.run, change.jobs)
            running = change.run.jobs.get("RUNNING", 0)
            if change.run.jobs.get("COMPLETED", 0) >= KILL_WHEN_OVER and running >= 2:
                midway.set()
        midway.set()  # too late to be of use, but nobody waits for ever

    async def _kill_leader(self, shown: Progress, midway: asyncio.Event) -> dict[JobId, JobView]:
        """Kill it while jobs run; the running jobs just before."""
        await midway.wait()
        await asyncio.sleep(INTO_THE_WORK_S)
        leader = await self._leader()
        before = {job.id: job for job in await self.client.jobs.list(self.run) if job.live}
        killed_at = time.monotonic()
        leader.kill()
        assert not leader.is_alive
        assert leader.exit_code == -signal.SIGKILL
        shown.say(
            Styled("kill -9", "bold red"),
            f" {leader.name}, the leader (pid {leader.pid}), "
            f"while {len(before)} jobs run: {', '.join(before)}",
        )
        await self.client.store.set("demo/alive", "yes")
        self.gap_s = time.monotonic() - killed_at
        new = await self._leader()
        assert new is not leader
        shown.say(
            Styled(new.name, "bold green"),
            f" leads now; the first write was accepted {self.gap_s * 1000:.0f} ms after the kill",
        )
        return before

    async def _leader(self) -> Member:
        while True:
            info = await self.client.cluster.status()
            for member in self.cluster.masters:
                if member.address == info.leader and member.is_alive:
                    return member
            await asyncio.sleep(0.02)

    async def _close(self, before: dict[JobId, JobView]) -> bool:
        view = await self.client.runs.get(self.run)
        after = {job.id: job for job in await self.client.jobs.list(self.run)}
        took_s = (view.ended_ms - view.created_ms) / 1000
        say("  run ", styled(view.state), f" after {took_s:.1f} s\n")
        is_untouched = self._compare_attempts(before, after)
        is_equal = await self._compare_results()
        return view.state == "COMPLETED" and is_untouched and is_equal

    def _compare_attempts(self, before: dict[JobId, JobView], after: dict[JobId, JobView]) -> bool:
        self._title("jobs that ran while the leader died")
        print_table(
            ("job", "attempt then", "attempt at the end", "started", "state"),
            [
                (
                    job,
                    f"#{then.live}",
                    f"#{after[job].history[-1].attempt}",
                    "once" if after[job].attempts == 1 else f"{after[job].attempts} times",
                    styled(after[job].state),
                )
                for job, then in before.items()
            ],
            empty="none",
        )
        restarted = [job.id for job in after.values() if job.attempts != 1]
        same = all(after[job].history[-1].attempt == view.live for job, view in before.items())
        say(
            Styled(f"started more than once: {', '.join(restarted)}\n", "bold red")
            if restarted
            else Styled(f"all {len(after)} jobs were started exactly once\n", "green")
        )
        return bool(before) and same and not restarted

    async def _compare_results(self) -> bool:
        self._title("the result")
        words = SimpleNamespace(**runpy.run_path(str(self.example / "words.py")))
        stored = await self.client.store.get(words.key(self.run, "result"))
        counted = json.loads(str(stored)) if stored is not None else None
        names = words.source_files()
        expected = json.loads(json.dumps(words.summary(words.count_files(names))))
        for word, count in expected["top"][:5]:
            say(f"  {count:>8}  {word}")
        say(f"  {expected['words']} words in {len(names)} files, {expected['distinct']} distinct")
        if counted == expected:
            say(
                Styled("  equal", "bold green"),
                f" to a count in one process, word by word: sha256 {expected['sha256'][:16]}…",
            )
            return True
        say(Styled("  different", "bold red"), f": the cluster counted {counted}")
        return False


async def main(data: Path, example: Path) -> bool:
    """Play in a fresh cluster, and leave nothing of it."""
    cluster = LocalCluster(data, masters=3, workers=2, slots=2, ports=quiet_ports(3))
    client = AsyncClient(cluster.addresses)
    try:
        return await Demo(cluster, client, example).play()
    finally:
        await client.close()
        await asyncio.to_thread(cluster.stop)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    folder = Path(tempfile.mkdtemp(prefix="titan-demo-"))
    try:
        is_good = asyncio.run(main(folder, Path(sys.argv[1]) if sys.argv[1:] else EXAMPLE))
    except KeyboardInterrupt:
        sys.exit(130)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    outcome = Styled("demo passed", "bold green") if is_good else Styled("demo failed", "bold red")
    say("\n", outcome, " (all processes stopped)")
    sys.exit(0 if is_good else 1)
