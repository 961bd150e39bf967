"""Programs that pass and read the futures of transient tasks, on three real masters."""

from __future__ import annotations

import json
import textwrap
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.cluster import Cluster, titan

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]
REUSED = {"masters": 3, "workers": 1, "slots": 2}
SIZE = 1_000_000
TASKS = f"""
import hashlib, json, os, pathlib, sys, time
from titan.sdk import OpenRun, TitanClient, task


@task(transient=True)
def noise(wait_for=""):
    while wait_for and not os.path.exists(wait_for):
        time.sleep(0.02)
    return os.urandom({SIZE})

@task(transient=True)
def seeded(seed):
    return hashlib.shake_128(seed.encode()).digest({SIZE})

@task(transient=True)
def turn(data):
    return data[::-1]

@task(transient=True)
def writes():
    pathlib.Path("note.txt").write_text("written")
    return os.urandom({SIZE})

@task
def summary(data):
    return hashlib.sha256(data).hexdigest()

@task
def parent():
    made = noise.submit()
    return summary.submit(made).result() == summary(made.result())

def until(holds):
    deadline = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.02)

if __name__ == "__main__":
    data = pathlib.Path(sys.argv[1])
    held = lambda: list(data.glob("worker-*/files/b3b3b3b3*"))
"""


async def run_program(cluster: Cluster, folder: Path, body: str) -> Any:
    (project := folder / "project").mkdir(exist_ok=True)
    (project / "program.py").write_text(TASKS + textwrap.indent(textwrap.dedent(body), "    "))
    arguments = str(project / "program.py"), str(cluster.data), str(folder / "go")
    code, out, err = await titan(*arguments, cwd=project, env=_env(cluster), timeout_s=200)
    assert code == 0, err
    return json.loads(out)


def _env(cluster: Cluster) -> dict[str, str]:
    return {"TITAN_MASTERS": ",".join(cluster.addresses)}


def bytes_on_masters(cluster: Cluster) -> int:
    return sum(one.stat().st_size for one in cluster.data.glob("master*/blobs/**/*"))


async def test_no_intermediate_result_reaches_the_masters(reused: Cluster, tmp_path: Path) -> None:
    before = bytes_on_masters(reused)
    body = """
        at_once = summary.submit(turn.submit(noise.submit()))
        running = noise.submit(sys.argv[2])
        until(lambda: running.state() == "RUNNING")
        after_start = summary.submit(running)
        pathlib.Path(sys.argv[2]).touch()
        ended = noise.submit()
        ended.exception()
        first = summary.submit(ended).result()
        assert at_once.result() and after_start.result()
        assert len(set(summary.map(turn.map(seeded.map("ab"))).result())) == 2
        del running
        until(lambda: len(held()) <= 1)  # The results of dropped futures are freed.
        assert summary.submit(ended).result() == first
        print(json.dumps(ended.run_id))
    """
    run = await run_program(reused, tmp_path, body)
    assert bytes_on_masters(reused) - before < SIZE // 2
    jobs = await reused.client.jobs.list(run)
    assert {(job.attempts, job.why_stored) for job in jobs} == {(1, "")}


async def test_every_reader_gets_the_value_that_consumers_got(
    reused: Cluster, tmp_path: Path
) -> None:
    body = """
        made, passed, named, wrote = noise.submit(), noise.submit(), noise.submit(), writes.submit()
        taken = [summary.submit(one).result() for one in (made, passed, named, wrote)]
        assert summary(made.result()) == taken[0] == summary.submit(made).result()
        assert summary.options(detach=True).submit(passed).result() == taken[1]
        assert summary(wrote.result()) == taken[3]
        assert parent.submit().result()
        assert seeded.map("ab").result() == [seeded("a"), seeded("b")]
        with OpenRun("explicit") as run:
            assert run.submit(seeded, "c").result() == seeded("c")
        final = noise.submit()
        print(json.dumps([named.id, taken[2], made.job_id, wrote.job_id, final.job_id]))
    """
    named, taken, made, wrote, final = await run_program(reused, tmp_path, body)
    run, client = named.partition("/")[0], reused.client

    async def explained() -> dict[str, str]:
        return {job.id: job.why_stored for job in await client.jobs.list(run)}

    await reused.wait_until(explained, lambda why: bool(why[final]), timeout_s=60)
    body = f"print(json.dumps(summary(TitanClient().future({named!r}).result())))"
    assert await run_program(reused, tmp_path, body) == taken
    assert len(await client.jobs.output(run, made)) == SIZE
    (note,) = await client.artifacts.download(run, wrote, to=tmp_path / "out")
    assert note.read_text() == "written"
    _, out, _ = await titan("status", run, env=_env(reused))
    assert f"`transient` had no effect on {wrote}: the call wrote files" in out
    assert (await explained())[final] == "no job of its run consumed the result"


async def test_a_lost_result_is_recomputed_for_its_reader_even_after_a_failover(
    reused: Cluster, tmp_path: Path
) -> None:
    body = """
        freed = seeded.submit("freed")
        lost = turn.submit(seeded.submit("lost"))
        assert summary.submit(lost).result() and summary.submit(freed).result()
        for path in held():
            path.unlink(missing_ok=True)
        assert lost.result() == turn(seeded("lost"))
        print(json.dumps([freed.run_id, freed.job_id, summary(seeded("freed"))]))
    """
    run, freed, expected = await run_program(reused, tmp_path, body)
    assert not (await reused.kill_leader()).is_alive
    body = f"print(json.dumps(summary(TitanClient().future('{run}/{freed}').result())))"
    assert await run_program(reused, tmp_path, body) == expected
    await reused.wait_until(
        lambda: reused.client.runs.get(run), lambda it: it.state == "COMPLETED", timeout_s=60
    )
    assert (await reused.client.jobs.get(freed, run=run)).attempts == 2
