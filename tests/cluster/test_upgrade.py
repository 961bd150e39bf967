"""From the latest release to this one under load, and back. Older clusters stop all masters."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Container, Iterable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Final

import aiohttp
import pytest

from tests.cluster import forks, released_jobs
from tests.cluster.cluster import Cluster, kill, titan, wait_until
from tests.sizes import LONG
from titan import __version__, limits
from titan.api import commands
from titan.api.masters import version_of
from titan.cli.local import Member
from titan.sdk import AsyncClient, TitanJob
from titan.wire.floor import FLOOR
from titan.wire.messages import LeaderNamed, SnapshotTaken, TakeSnapshot, TransferLeadership

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]

# `.ci/run` fetches every commit that is named here.
RELEASED: Final = "4f3dd08603447931e7aeeb0a7ec4fabc273c891d"
PREVIOUS: Final = "bbeb46224017bf16007de5d7e72ad9094d049e9b"  # cluster version 6
RELEASE_0_3: Final = "17a2066a49c97137d74fc4348b8386e19366fd75"  # cluster version 7
RELEASE_0_4: Final = "a4d13da3cbe98ba44a82772b4e24f1f8b10e799e"  # cluster version 9
RELEASE_0_5: Final = "7743a02b01bf6af081cd6b689ee48d35154ff4fd"  # cluster version 10
RELEASE_0_6: Final = "16af812faad765dcec972d248afa6e7db39a8d8c"  # cluster version 11
LATEST: Final = "76f2008b5b31f186ccafa80ffa572fc396ccc822"  # release 0.7.0, cluster version 12
COMMITS: Final = {
    "0.1.0": RELEASED,
    "0.2.0": PREVIOUS,
    "0.3.0": RELEASE_0_3,
    "0.4.0": RELEASE_0_4,
    "0.5.0": RELEASE_0_5,
    "0.6.0": RELEASE_0_6,
    "0.7.0": LATEST,
}
REPOSITORY: Final = Path(__file__).parents[2]
CLIENT: Final = Path(__file__).with_name("released_client.py")
PATIENCE_S: Final = 60.0  # a busy machine takes a quarter of a minute to start a process
DIGEST_EVERY: Final = limits.DIGEST_EVERY_ENTRIES if LONG else 64
HELD_RESULTS: Final = {
    "combined": [1, 2, 3, 4, released_jobs.LARGE_BYTES, 2],
    "state": "COMPLETED",
    "outputs": [42, 42],
    "raised": "KeyError('k')",
}
SAVED: Final = {
    "inner": """
parameters: {size: 1.0}
jobs: [{id: half, command: 'echo "${{ params.size / 2 }}" > "$TITAN_OUTPUT"'}]
""",
    "outer": """
parameters: {ratio: 1.50}
jobs:
  words: {command: "echo 'x  y' > $TITAN_OUTPUT"}
  quoted: {depends_on: words, command: "printf '<%s>' ${{ outputs.words }} > $TITAN_OUTPUT"}
  each: {foreach: [a b, 7], command: 'echo ${{ item }} > "$TITAN_OUTPUT"'}
  untaken: {when: params.ratio > 2, command: "false"}
  sub: {type: pipeline, pipeline: inner, with: {size: "${{ params.ratio }}"}}
  retried: {retries: 1, command: 'echo ${{ job.attempt }} > "$TITAN_OUTPUT"; test ${{ job.attempt }} = 2'}
""",
}
# A backlog: a service, a cached job with a schedule, and queued calls.
SERVICE: Final = """
name: site
project: false
jobs:
  - {id: web, type: service, port: 0, command: 'exec python3 -m http.server -b 127.0.0.1 $TITAN_PORT'}
"""
CACHED: Final = """
name: cached
project: false
jobs: [{id: build, cache: {for: 1h, ignore: [date]}, command: 'echo built >> LEDGER'}]
"""
CALLS_COUNT: Final = 1500 if LONG else 100
QUEUED: Final = f"""
from titan.sdk import task

@task(detach=True)
def double(number):
    return 2 * number

if __name__ == "__main__":
    print(*(double.submit(number).id for number in range({CALLS_COUNT})))
"""


@pytest.fixture
def frequent_digests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(forks.LIMITS, json.dumps({"DIGEST_EVERY_ENTRIES": DIGEST_EVERY}))


@pytest.fixture
def latest() -> Iterator[dict[str, str]]:
    yield from forked(LATEST)


@pytest.fixture
def older(release: str) -> Iterator[dict[str, str]]:
    yield from forked(COMMITS[release])


def checkout(commit: str) -> dict[str, str]:
    """The environment in which `python -m titan…` is that commit.

    Its files stay in `build/`, since compiling a release takes longer than starting a cluster.
    """
    folder = REPOSITORY / "build/releases" / commit
    if not folder.exists():
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder.parent) as name:
            (new := Path(name, "new")).mkdir()
            extract(commit, new)
            with contextlib.suppress(OSError):  # another test process was first
                new.rename(folder)
    assert (folder / "titan").is_dir()
    return {"PYTHONPATH": str(folder), "PYTHONSAFEPATH": "1", "PYTHONDONTWRITEBYTECODE": ""}


def extract(commit: str, folder: Path, paths: Iterable[str] = ("titan",)) -> None:
    archive = folder / "titan.tar"
    command = ["git", "archive", f"--output={archive}", commit, *paths]
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.skip(
            f"the released version is not in this clone: git fetch --depth 1 origin {commit} "
            f"({done.stderr.strip()})",
            allow_module_level=True,
        )
    with tarfile.open(archive) as packed:
        packed.extraction_filter = getattr(tarfile, "data_filter", None)  # since 3.11.4
        packed.extractall(folder)
    archive.unlink()


def forked(commit: str) -> Iterator[dict[str, str]]:
    env = checkout(commit)
    with forks.of_release(env):
        yield env


async def replace(member: Member, new: Member) -> Member:
    """Stop a process as an operator does, and start another version with its data and address."""
    member.send(signal.SIGTERM)
    assert await asyncio.to_thread(member.wait, time.monotonic() + PATIENCE_S), (
        f"{member.name} stays"
    )
    assert member.exit_code == 0, member.last_words()
    new.start()
    return new


async def is_ready(master: Member) -> bool:
    """What the manual says to wait for before the next one."""
    async with (
        aiohttp.ClientSession() as session,
        session.get(f"http://{master.http}/readyz") as answer,
    ):
        return answer.status == 200


async def counted_beyond(count: int, cluster: Cluster) -> None:
    await wait_until(
        lambda: cluster.client.store.get("counted"),
        lambda value: int(value or 0) > count,
        timeout_s=PATIENCE_S,
    )


@asynccontextmanager
async def load(
    cluster: Cluster, ledger: Path, env: dict[str, str]
) -> AsyncIterator[dict[str, Any]]:
    """A program that uses the cluster; what it reports is there afterwards."""
    process = await asyncio.create_subprocess_exec(
        sys.executable, str(CLIENT), ",".join(cluster.addresses), str(ledger),
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={**os.environ, **env},
    )  # fmt: skip
    report: dict[str, Any] = {}
    try:
        await counted_beyond(0, cluster)
        yield report
        await counted_beyond(100, cluster)
        out, _ = await asyncio.wait_for(process.communicate(b""), 2 * PATIENCE_S)
        report.update(json.loads(out))
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


async def check_ledger(
    cluster: Cluster, ledger: Path, submitted: Iterable[str], *, others: Container[str] = ()
) -> None:
    """Every job of the runs, and one for each second of the schedule, was done once."""
    runs = await wait_until(
        lambda: cluster.client.runs.list(limit=1000),
        lambda runs: all(run.over for run in runs),
        timeout_s=PATIENCE_S,
    )
    assert {run.state for run in runs if run.id not in others} == {"COMPLETED"}
    done = Counter(ledger.read_text().split())
    ticks = sorted(int(line[5:]) for line in done if line.startswith("tick/"))
    assert ticks == list(range(ticks[0], ticks[-1] + 1, 1000)), "each second"
    wanted = {f"{run}/{job}" for run in submitted for job in ("first", "then")}
    assert wanted | {f"tick/{at}" for at in ticks} == set(done)
    assert set(done.values()) == {1}, "none twice"


async def test_a_cluster_goes_to_this_version_and_back_under_load(
    tmp_path: Path, latest: dict[str, str]
) -> None:
    cluster = Cluster(tmp_path / "c", masters=3, workers=2 if LONG else 1, slots=4)
    masters, workers, ledger = cluster.masters, cluster.workers, tmp_path / "ledger"
    ledger.touch()
    of_today = {member.name: member for member in (*masters, *workers)}

    async def each_master(*options: str, env: dict[str, str] | None = None) -> None:
        for place, master in enumerate(masters):
            new = of_today[master.name].with_options(*options, env=env or {})
            masters[place] = await replace(master, new)
            await wait_until(lambda one=new: is_ready(one), bool, timeout_s=PATIENCE_S)

    async def each_worker(env: dict[str, str] | None = None) -> None:
        for place, worker in enumerate(workers):
            new = of_today[worker.name].with_options(env=env or {})
            workers[place] = await replace(worker, new)
            await cluster.wait_ready(timeout_s=PATIENCE_S)

    for members in (masters, workers):
        members[:] = [member.with_options(env=latest) for member in members]
    try:
        cluster.processes.start()
        await cluster.wait_ready(timeout_s=PATIENCE_S)
        async with load(cluster, ledger, latest) as report:
            await each_master("--hold-version")
            await each_worker()
            info = await cluster.client.cluster.status()
            assert version_of(info) == FLOOR.version
            assert all(master.holds_version for master in info.masters)
            for master in masters:  # what each of them writes, the released version has to open
                await cluster.client._session.ask(
                    TransferLeadership(address=master.address), LeaderNamed
                )
                await cluster.client._session.ask(TakeSnapshot(), SnapshotTaken)
            await each_worker(latest)
            await each_master(env=latest)

        assert report["failed"] == []
        assert set(report["runs"].values()) == {"COMPLETED"}
        assert int(str(await cluster.client.store.get("counted"))) == report["counted"] > 100
        await check_ledger(cluster, ledger, report["runs"])

        # And now for good, all at once: the cluster goes on by itself.
        for place, master in enumerate(masters):
            kill(master)
            masters[place] = of_today[master.name]
        for master in masters:
            master.start()
        await wait_until(
            cluster.client.cluster.status,
            lambda info: version_of(info) == commands.VERSION,
            timeout_s=PATIENCE_S,
        )
        last = await cluster.client.runs.submit_job(TitanJob("last", command="true"))
        assert await last.wait(timeout=PATIENCE_S) == "COMPLETED", (
            "by a worker of the released version"
        )

        # There is no way back any more, also when what has raised the version is in a snapshot.
        await cluster.client._session.ask(TakeSnapshot(), SnapshotTaken)
        leader = await cluster.leader()
        old = of_today[leader.name].with_options(env=latest)
        masters[masters.index(leader)] = await replace(leader, old)
        assert await asyncio.to_thread(old.wait, time.monotonic() + PATIENCE_S), "it must not serve"
        assert f"moved to version {commands.VERSION}" in old.last_words()
    except BaseException:
        cluster.show_logs()
        raise
    finally:
        await cluster.stop()


async def pass_a_digest_comparison(cluster: Cluster) -> None:
    """Write until the masters have compared their digests once more."""
    goal = (await cluster.client.store.set("filler", "") // DIGEST_EVERY + 1) * DIGEST_EVERY
    while await cluster.client.store.set("filler", "") <= goal:
        pass
    await wait_until(
        cluster.client.cluster.status,
        lambda info: all(master.applied_index > goal for master in info.masters),
        timeout_s=PATIENCE_S,
    )


async def succeed(cluster: Cluster, env: dict[str, str], *words: str) -> str:
    variables = {**env, "TITAN_MASTERS": ",".join(cluster.addresses)}
    code, out, err = await titan(*words, env=variables, timeout_s=PATIENCE_S)
    assert code == 0, out + err
    return out


async def leave_a_backlog(cluster: Cluster, folder: Path, env: dict[str, str]) -> list[str]:
    """Return the IDs of the calls, which wait until their task is resumed."""
    (project := folder / "project").mkdir()
    (project / "queued.py").write_text(QUEUED)
    (folder / "site.yaml").write_text(SERVICE)
    (folder / "cached.yaml").write_text(CACHED.replace("LEDGER", str(folder / "builds")))
    await succeed(cluster, env, "services", "deploy", str(folder / "site.yaml"))
    await succeed(cluster, env, "pipelines", "save", str(folder / "cached.yaml"))
    await cluster.client.schedules.set("cached", "*/2 * * * * *")
    await cluster.client.runs.pause(pipeline="double")
    process = await asyncio.create_subprocess_exec(
        sys.executable, "queued.py", cwd=project, stdout=subprocess.PIPE,
        env={**os.environ, **env, "TITAN_MASTERS": ",".join(cluster.addresses)},
    )  # fmt: skip
    out, _ = await asyncio.wait_for(process.communicate(), 2 * PATIENCE_S)
    assert process.returncode == 0
    return out.decode().split()


async def completes_a_scheduled_run(client: AsyncClient) -> None:
    known = {run.id for run in await client.runs.list(pipeline="cached")}
    await wait_until(
        lambda: client.runs.list(pipeline="cached"),
        lambda runs: any(run.state == "COMPLETED" and run.id not in known for run in runs),
        timeout_s=PATIENCE_S,
    )


@pytest.mark.usefixtures("frequent_digests")
async def test_a_rolling_upgrade_under_a_backlog(tmp_path: Path, latest: dict[str, str]) -> None:
    cluster = Cluster(tmp_path / "c", masters=3, workers=1, slots=4)
    masters, workers, client = cluster.masters, cluster.workers, cluster.client
    new_masters, new_worker = list(masters), workers[0]
    for members in (masters, workers):
        members[:] = [member.with_options(env=latest) for member in members]
    try:
        cluster.processes.start()
        await cluster.wait_ready(timeout_s=PATIENCE_S)
        calls = await leave_a_backlog(cluster, tmp_path, latest)
        await completes_a_scheduled_run(client)
        found = json.loads(await succeed(cluster, {}, "cluster", "upgrade", "--json"))
        assert found["old_tasks"] == []

        for place, new in enumerate(new_masters):
            masters[place] = await replace(masters[place], new)
            await wait_until(lambda one=new: is_ready(one), bool, timeout_s=PATIENCE_S)
            await completes_a_scheduled_run(client)
            if place < len(masters) - 1:
                await pass_a_digest_comparison(cluster)  # between the two releases
        (seen,) = await client.workers.list()
        assert (seen.version, seen.outdated) == (FLOOR.name, True)
        workers[0] = await replace(workers[0], new_worker)
        await cluster.wait_ready(timeout_s=PATIENCE_S)
        await succeed(cluster, {}, "cluster", "finalize")

        await client.runs.resume(pipeline="double")
        async with asyncio.timeout(2 * PATIENCE_S):
            results = [await client.future(one) for one in calls]
        assert results == [2 * number for number in range(CALLS_COUNT)]
        await completes_a_scheduled_run(client)
        await client.schedules.pause("cached")
        assert "FAILED" not in {run.state for run in await client.runs.list(pipeline="cached")}
        assert (tmp_path / "builds").read_text() == "built\n"
        await wait_until(
            client.services.list,
            lambda found: [one.health for one in found] == ["healthy"],
            timeout_s=PATIENCE_S,
        )
        await pass_a_digest_comparison(cluster)
        assert not any("the state at index" in master.log.read_text() for master in masters)
    except BaseException:
        cluster.show_logs()
        raise
    finally:
        await cluster.stop()


@asynccontextmanager
async def held_jobs(
    cluster: Cluster, folder: Path, env: dict[str, str]
) -> AsyncIterator[dict[str, Any]]:
    """The jobs of `released_jobs.py`, all running; what it reports is there afterwards."""
    (folder / "project").mkdir(parents=True)
    (folder / "starts").touch()
    program = shutil.copy(released_jobs.__file__, folder / "project")
    process = await asyncio.create_subprocess_exec(
        sys.executable, program, str(folder), cwd=folder / "project", stdout=subprocess.PIPE,
        env={**os.environ, **env, "TITAN_MASTERS": ",".join(cluster.addresses)},
    )  # fmt: skip
    report: dict[str, Any] = {}

    async def started() -> set[str]:
        assert process.returncode is None
        return set((folder / "starts").read_text().split())

    try:
        await wait_until(started, set(released_jobs.HELD).issubset, timeout_s=2 * PATIENCE_S)
        yield report
        out, _ = await asyncio.wait_for(process.communicate(), PATIENCE_S)
        assert process.returncode == 0
        report.update(json.loads(out))
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


async def let_end(folder: Path, names: Iterable[str]) -> None:
    for name in names:
        (folder / name).touch()
    await wait_until(
        lambda: asyncio.to_thread(os.listdir, folder),
        lambda found: all(f"{name}.ended" in found for name in names),
        timeout_s=PATIENCE_S,
    )


async def save_pipelines(cluster: Cluster, folder: Path, env: dict[str, str]) -> None:
    """With the command line of a release."""
    folder.mkdir()
    for name, text in SAVED.items():
        (folder / f"{name}.yaml").write_text(f"name: {name}{text}")
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "titan", "pipelines", "save", f"{name}.yaml", cwd=folder,
            env={**os.environ, **env, "TITAN_MASTERS": ",".join(cluster.addresses)},
        )  # fmt: skip
        assert await asyncio.wait_for(process.wait(), PATIENCE_S) == 0


async def results_of_saved(client: AsyncClient) -> dict[str, Any]:
    run = await client.pipelines.run("outer")
    state, jobs = await run.wait(timeout=PATIENCE_S), await client.jobs.list(run)
    assert state == "COMPLETED", str([(job.id, job.state, job.reason) for job in jobs])
    return {job.id: (job.state, await run.get_output(job.id)) for job in jobs}


async def upgrade_in_place(cluster: Cluster, installed: Path, folder: Path) -> None:
    """The first worker hands its jobs over to the next release."""
    worker, client = cluster.workers[0], cluster.client
    worker.send(signal.SIGUSR2)
    assert await asyncio.to_thread(worker.wait, time.monotonic() + PATIENCE_S)
    assert worker.exit_code == 0
    # As a package manager does: what the running calls import from now on is new.
    shutil.rmtree(installed / "titan")
    (installed / "titan").symlink_to(REPOSITORY / "titan")
    await let_end(folder, released_jobs.ENDS_BETWEEN_WORKERS)
    worker.start()
    upgraded = [(__version__, "online")] * len(cluster.workers)
    await wait_until(
        client.workers.list,
        lambda seen: [(one.version, one.state) for one in seen] == upgraded,
        timeout_s=PATIENCE_S,
    )


async def check_held(client: AsyncClient, folder: Path, held: list[Any]) -> None:
    """Each job started once, and has its whole log."""
    starts = (folder / "starts").read_text().split()
    assert sorted(starts) == sorted(released_jobs.HELD)
    jobs = [(run, job) for run in held for job in await client.jobs.list(run)]
    assert [job.attempts for _, job in jobs] == [1] * (len(starts) + 1)
    for run, job in jobs:
        if job.id != "combine":
            assert (await client.jobs.logs(run, job.id)).startswith("before\nafter\n"), job.id


@pytest.mark.usefixtures("frequent_digests")
async def test_running_processes_and_calls_outlive_an_upgrade_from_the_latest_release(
    tmp_path: Path, latest: dict[str, str]
) -> None:
    installed, folder, ledger = tmp_path / "installed", tmp_path / "held", tmp_path / "ledger"
    ledger.touch()
    of_worker = {**latest, "PYTHONPATH": str(installed)}
    cluster = Cluster(tmp_path / "c", masters=3, workers=2, slots=len(released_jobs.HELD) + 3)
    masters, new_masters = cluster.masters, list(cluster.masters)
    masters[:] = [master.with_options(env=latest) for master in masters]
    # Without the variable, its function processes would import this checkout's Titan.
    worker = cluster.workers[0].with_options("--env", "PYTHONPATH", env=of_worker)
    cluster.workers[0], new_second = worker, cluster.workers.pop()
    client = cluster.client
    try:
        cluster.data.mkdir()
        for master in masters:
            master.start()
        shutil.copytree(latest["PYTHONPATH"], installed)  # only now, so that it has bytecode
        worker.start()
        await cluster.wait_ready(timeout_s=PATIENCE_S)
        await save_pipelines(cluster, tmp_path / "saved", latest)
        before = await results_of_saved(client)
        earlier = [run.id for run in await client.runs.list()]
        async with held_jobs(cluster, folder, latest) as results:
            held = [run.id for run in await client.runs.list() if run.id not in earlier]
            cluster.workers.append(second := new_second.with_options(env=latest))
            second.start()  # only now, so that the first has all held jobs
            await cluster.wait_ready(timeout_s=PATIENCE_S)
            async with load(cluster, ledger, latest) as report:
                for place, new in enumerate(new_masters):
                    masters[place] = await replace(masters[place], new)
                    await wait_until(lambda one=new: is_ready(one), bool, timeout_s=PATIENCE_S)
                    if place == 0:
                        await pass_a_digest_comparison(cluster)  # between the two releases
                seen = await client.workers.list()
                assert [(one.version, one.outdated) for one in seen] == [(FLOOR.name, True)] * 2

                cluster.workers[1] = await replace(second, new_second)
                await cluster.wait_ready(timeout_s=PATIENCE_S)

                await upgrade_in_place(cluster, installed, folder)
                await let_end(folder, released_jobs.HELD)

        assert results == HELD_RESULTS
        await check_held(client, folder, held)

        assert report["failed"] == []
        assert report["refused"] == ["conflict", "invalid_spec", "not_found"]
        assert int(str(await client.store.get("counted"))) == report["counted"]
        await check_ledger(cluster, ledger, report["runs"], others=held)

        assert version_of(await client.cluster.status()) == commands.VERSION
        assert await results_of_saved(client) == before
        assert before == {
            "words": ("COMPLETED", "x  y\n"),
            "quoted": ("COMPLETED", "<x  y>"),
            "each": ("COMPLETED", ["a b", 7]),
            "each.0": ("COMPLETED", "a b\n"),
            "each.1": ("COMPLETED", 7),
            "untaken": ("SKIPPED", None),
            "sub": ("COMPLETED", {"half": 0.75}),
            "retried": ("COMPLETED", 2),
        }
        assert not any("the state at index" in master.log.read_text() for master in masters)
    except BaseException:
        cluster.show_logs()
        raise
    finally:
        await cluster.stop()


@pytest.mark.parametrize("release", list(COMMITS)[:-1] if LONG else ["0.1.0", "0.6.0"])
async def test_an_older_cluster_upgrades_by_stopping_all_masters(
    tmp_path: Path, older: dict[str, str]
) -> None:
    cluster = Cluster(tmp_path / "c", masters=3 if LONG else 1, workers=1, slots=2)
    masters, new_masters = cluster.masters, list(cluster.masters)
    masters[:] = [master.with_options(env=older) for master in masters]
    variables = {"TITAN_MASTERS": ",".join(cluster.addresses)}
    job = "{id: a, command: 'false | echo 7 > $TITAN_OUTPUT'}"
    (tmp_path / "queued.yaml").write_text(f"name: queued\nproject: false\njobs: [{job}]")
    try:
        cluster.data.mkdir()
        for master in masters:
            master.start()
        await wait_until(
            lambda: titan("store", "set", "kept", "yes", env=older | variables),
            lambda ended: ended[0] == 0,
            timeout_s=PATIENCE_S,
        )
        await succeed(cluster, older, "deploy", str(tmp_path / "queued.yaml"))
        code, _, err = await titan("cluster", "upgrade", env=variables, timeout_s=PATIENCE_S)
        assert code != 0
        assert "stop all masters" in err

        for master in masters:
            kill(master)
        masters[:] = new_masters
        cluster.processes.start()
        await cluster.wait_ready(timeout_s=PATIENCE_S)
        client = cluster.client
        assert await client.store.get("kept") == "yes"
        (run,) = await client.runs.list()
        assert await client.jobs.result(run.id, "a", timeout=PATIENCE_S) == 7
        await wait_until(
            client.cluster.status,
            lambda info: version_of(info) == commands.VERSION,
            timeout_s=PATIENCE_S,
        )
    except BaseException:
        cluster.show_logs()
        raise
    finally:
        await cluster.stop()
