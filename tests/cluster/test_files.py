"""Files of real clusters: uploads through the death of a leader, artifacts between jobs, lost workers."""

from __future__ import annotations

import asyncio
import filecmp
import hashlib
import os
import signal
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster, kill, running, titan, wait_until
from tests.live_folders import matching
from tests.master.stored_blobs import damage_packed, digests_in
from tests.sizes import LONG
from titan.cli.local import Member
from titan.sdk import AsyncClient, TitanJob

pytestmark = pytest.mark.cluster

MIB = 1024 * 1024
REUSED = {"masters": 3, "workers": 1, "slots": 4}


CHECKPOINTED = """
import signal, sys, time
from titan.sdk import current

task = current()
file = task.checkpoint_dir / "deep" / "n"
found = int(file.read_text()) if file.exists() else 0
print("attempt", task.number, "found", found, flush=True)
if found == 2:
    sys.exit(0)
file.parent.mkdir(exist_ok=True)


def end(*_):
    file.write_text("2")
    sys.exit(0)


if found == 0:
    file.write_text("1")
    task.checkpoint()
    task.publish_artifact("model", file)
else:
    signal.signal(signal.SIGTERM, end)
print("waits", flush=True)
time.sleep(600)
"""


@pytest.fixture
async def impatient(tmp_path: Path) -> AsyncIterator[Cluster]:
    """Two workers that stop their jobs soon after SIGTERM."""
    made = Cluster(tmp_path / "cluster", masters=1, workers=2, slots=4)
    made.workers[:] = [one.with_options("--drain-timeout", "0.2") for one in made.workers]
    async with running(made, has_failed=lambda: True) as ready:
        yield ready


async def test_a_checkpoint_outlives_a_killed_worker_and_a_stopped_one(
    impatient: Cluster, tmp_path: Path
) -> None:
    run = await impatient.client.runs.submit_job(TitanJob("train", script_content=CHECKPOINTED))

    async def where(number: int) -> Member:
        async def look() -> tuple[str, int]:
            job = (await impatient.jobs(run.id))["train"]
            text = await impatient.client.jobs.logs(run, "train") if job.live else ""
            return text, job.attempts

        await wait_until(
            look, lambda seen: seen[0].endswith("waits\n") and seen[1] >= number, timeout_s=40
        )
        workers = {worker.id: worker.name for worker in await impatient.client.workers.list()}
        job = (await impatient.jobs(run.id))["train"]
        return next(one for one in impatient.workers if one.name == workers[job.worker])

    first = await where(1)
    assert await impatient.client._session.artifacts.get("model", tmp_path / "model") is not None
    assert (tmp_path / "model").read_text() == "1"
    kill(first)
    second = await where(2)
    assert second is not first
    first.start()
    second.send(signal.SIGTERM)
    view = await impatient.wait_over(run.id, timeout_s=60)
    assert view.state == "COMPLETED"
    deadline = time.monotonic() + 30
    assert await asyncio.to_thread(second.wait, deadline), "it leaves once its job has left"
    history = (await impatient.jobs(run.id))["train"].history
    assert await run.logs("train") == f"attempt {len(history)} found 2\n"


async def test_an_upload_goes_on_where_it_was_when_its_master_dies_in_the_middle(
    reused: Cluster, tmp_path: Path
) -> None:
    size = (200 if LONG else 64) * MIB
    file = tmp_path / "big"
    with file.open("wb") as out:
        for _ in range(size // MIB):
            out.write(os.urandom(MIB))
    await reused.leader()
    upload = asyncio.create_task(reused.client.artifacts.upload(file))

    async def arrived() -> list[int]:
        partials = [reused.data / one.name / "blobs" / "partial" for one in reused.masters]
        return [sum(path.stat().st_size for path in one.glob("*")) for one in partials]

    await wait_until(arrived, lambda bytes_: min(bytes_) > 10 * MIB, timeout_s=30)
    assert not upload.done()
    receiver = reused.client._session.transport._connection
    assert receiver is not None
    kill(reused.masters[reused.addresses.index(receiver.remote)])
    digest = await asyncio.wait_for(upload, 60)
    assert digest == hashlib.sha256(file.read_bytes()).hexdigest()
    assert 0 < reused.client.bytes_uploaded < size, "the last try started over"
    back = await reused.client._session.artifacts.fetch(digest, tmp_path / "back")
    assert back is not None
    assert filecmp.cmp(back, file, shallow=False)


async def test_jobs_hand_files_on_and_a_flipped_byte_or_a_lost_worker_loses_none(
    reused: Cluster, tmp_path: Path
) -> None:
    build = (
        "mkdir -p dist/deep && echo wheel > dist/a.whl && echo x > dist/deep/b.whl && "
        "chmod 750 dist/deep && chmod 755 dist/a.whl && echo built && seq 20000"
    )
    use = (
        "cat dist/a.whl dist/deep/b.whl && stat -c %a dist/deep dist/a.whl && test -f renamed/a.whl"
    )
    wheels = ["build:dist/**/*.whl", "build:dist/a.whl -> renamed/a.whl"]
    run = await reused.client.runs.submit(
        "wheels",
        [
            TitanJob("build", command=build, artifacts={"out": ["dist/**/*.whl"]}),
            TitanJob("use", command=use, depends_on=["build"], artifacts={"in": wheels}),
            TitanJob("none", command="true", retries=0, artifacts={"out": ["nothing/*"]}),
            TitanJob(
                "lacks", command="true", depends_on=["build"], artifacts={"in": ["build:*.deb"]}
            ),
        ],
    )
    await run.wait(40)
    jobs = await reused.jobs(run.id)
    states = {name: job.state for name, job in jobs.items()}
    assert states == {
        "build": "COMPLETED", "use": "COMPLETED", "none": "FAILED", "lacks": "FAILED",
    }, {name: job.reason for name, job in jobs.items()}  # fmt: skip
    assert "no file matches 'nothing/*'" in jobs["none"].reason
    assert "has no artifact '*.deb'" in jobs["lacks"].reason
    assert await run.logs("use") == "wheel\nx\n750\n755\n"
    files = {file.path: file for file in await run.artifacts("build")}
    assert sorted(files) == ["dist/a.whl", "dist/deep/b.whl"]

    # A flipped byte on one master's disk is never served, by whichever master is asked.
    digest = files["dist/a.whl"].digest

    async def everywhere() -> list[bool]:
        return [digest in digests_in(reused.data / master.name) for master in reused.masters]

    await wait_until(everywhere, all, timeout_s=20)
    for number in (0, 1):
        damage_packed(reused.data / reused.masters[number].name, digest)
    for number, master in enumerate(reused.masters):
        async with AsyncClient(master.address) as client:
            client._session.transport._prefer_leader = lambda connection, _: asyncio.sleep(
                0, connection
            )
            back = await client._session.artifacts.fetch(
                "build:dist/a.whl", tmp_path / f"{number}", run
            )
            assert back is not None
            assert back.read_bytes() == b"wheel\n"
    await wait_until(everywhere, all, timeout_s=20)

    async def build_log_is_kept() -> bool:
        return not matching(reused.data, "worker-*/logs/*/*.unsent")

    await wait_until(build_log_is_kept, bool, timeout_s=20)
    # The worker is lost; what it printed and made is not.
    await reused.kill_worker()
    assert await run.logs("use") == "wheel\nx\n750\n755\n"
    printed = "built\n" + "".join(f"{n}\n" for n in range(1, 20001))
    assert await run.logs("build") == printed
    assert await reused.client.jobs.logs(run, "build", grep="1999") == "".join(
        f"{n}\n" for n in (1999, 11999, *range(19990, 20000))
    )
    lines = await reused.client.runs.search_logs(run, "el")
    assert [tuple(line) for line in lines] == [("use", "wheel")]
    assert await reused.client.jobs.logs(run, "use", since=time.time() + 60) == ""
    back = await reused.client._session.artifacts.fetch(
        "build:dist/deep/b.whl", tmp_path / "b", run
    )
    assert back is not None
    assert back.read_bytes() == b"x\n"


async def test_thousands_of_files_and_a_log_of_many_pieces_arrive_whole(
    reused: Cluster, tmp_path: Path
) -> None:
    make = (
        "mkdir -p d/0 d/1 && for n in $(seq 2500); do echo $((n % 2000)) > d/$((n % 2))/$n; done && "
        "touch d/empty && chmod 751 d/empty && seq 1300000 > d/large && seq 200000 && printf end"
    )
    count = "find d -type f | wc -l && cat d/1/2499 && tail -n 1 d/large"
    jobs = [
        TitanJob("make", command=make, artifacts={"out": ["d"]}),
        TitanJob("count", command=count, depends_on=["make"], artifacts={"in": ["make:d"]}),
    ]
    run = await reused.client.runs.submit("many", jobs)
    assert await run.wait(60) == "COMPLETED"

    here = tmp_path / "got" / "d"
    here.mkdir(parents=True)
    (here / "empty").write_text("of an earlier run")
    assert len(await reused.client.artifacts.download(run, "make", to=here.parent)) == 2502
    assert all((here / f"{n % 2}/{n}").read_text() == f"{n % 2000}\n" for n in range(1, 2501))
    assert (here / "large").read_text().split() == [str(n) for n in range(1, 1_300_001)]
    assert ((here / "empty").read_text(), (here / "empty").stat().st_mode & 0o777) == ("", 0o751)

    code, printed, err = await titan("logs", run.id, "--masters", reused.masters[0].address)
    assert code == 0, err
    assert printed.splitlines() == [
        *(f"make: {line}" for line in (*range(1, 200_001), "end")),
        *(f"count: {line}" for line in (2502, 499, 1_300_000)),
    ]
