"""Multi-node jobs with real processes: ranks meet, and what ends one of them ends all."""

from __future__ import annotations

import asyncio
import os
import signal
import sys

import pytest

from tests.cluster.cluster import titan
from titan.errors import NotFound
from titan.limits import RANK_CLASHES_MAX
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

# Like a training, each rank fails as soon as its peer is gone. Rank 0 is slow to save on SIGTERM.
RANK = """
import os, pathlib, signal, socket, sys, time
rank, port = int(os.environ["NODE_RANK"]), int(os.environ["MASTER_PORT"])
saved = pathlib.Path(os.environ["TITAN_CHECKPOINT_DIR"], "saved")
if rank == 0:
    peer = socket.create_server(("127.0.0.1", port)).accept()[0]
while rank:
    try:
        peer = socket.create_connection((os.environ["MASTER_ADDR"], port))
        break
    except OSError:
        time.sleep(0.02)

def save(*_):
    time.sleep(0.3)
    saved.write_text("on SIGTERM")
    sys.exit(1)

if rank == 0:
    signal.signal(signal.SIGTERM, save)
print("rank", rank, "found", saved.read_text() if saved.exists() else "nothing")
if os.environ["TITAN_ATTEMPT_NUMBER"] == "3":
    sys.exit()
pathlib.Path(sys.argv[1], f"{os.environ['TITAN_ATTEMPT_NUMBER']}.{rank}").symlink_to(f"/proc/{os.getpid()}")
peer.recv(1)
time.sleep(5 if os.environ["TITAN_ATTEMPT_NUMBER"] == "1" else 0)
sys.exit(1)
"""


REUSED = {"masters": 1, "workers": 2, "slots": 1}


async def test_preemption_and_a_killed_worker_restart_all_ranks_without_a_retry(reused, tmp_path):
    client = reused.client

    async def until_met(attempt: int) -> None:
        async def count() -> int:
            return sum((tmp_path / f"{attempt}.{rank}").is_symlink() for rank in (0, 1))

        await reused.wait_until(count, lambda found: found == 2, timeout_s=30)

    command = [sys.executable, "-c", RANK, str(tmp_path)]
    job = TitanJob("train", command=command, nodes=2, retries=0, preemptible=True)
    run = await client.runs.submit("training", [job])
    await until_met(1)
    await client.runs.submit("urgent", [TitanJob("now", command="true", priority=5, nodes=2)])
    await until_met(2)
    # As when a machine fails: the peer notices it before the leader does.
    reused.pause(worker := reused.workers[0])
    (rank,) = (one for one in tmp_path.glob("2.*") if worker.name in (one / "cwd").resolve().parts)
    os.kill(int(rank.readlink().name), signal.SIGKILL)
    await asyncio.sleep(0.5)
    (await reused.kill_worker()).start()
    assert (await reused.wait_over(run.id, timeout_s=40)).state == "COMPLETED"
    seen = await client.jobs.get("train", run=run)
    assert [one.cause for one in seen.history] == ["preempted", "lost", ""]
    logs = [await client.jobs.logs(run, "train", rank=rank) for rank in (0, 1)]
    assert logs == [f"rank {rank} found on SIGTERM\n" for rank in (0, 1)]
    with pytest.raises(NotFound, match="ranks 0 to 1"):
        await client.jobs.logs(run, "train", rank=2)


async def test_users_hear_of_what_happens_on_other_ranks(reused, tmp_path):
    script = 'echo "I am $NODE_RANK"; [ $NODE_RANK = 0 ] || { sleep 0.3; exit 7; }'
    words = ["run", "--masters", reused.addresses[0], "--no-files", "--nodes", "2", "--", script]
    code, out, err = await titan(*words, cwd=tmp_path)
    assert (code, out) == (7, "I am 0\n"), err
    assert "rank 1: exit code 7" in err
    assert "--rank 1" in err


async def test_files_come_from_all_ranks_and_all_resume_from_one_checkpoint(reused, tmp_path):
    # Both ranks fail at once, then rank 0 alone while rank 1 saves on SIGTERM. Only rank 0 saves
    # `model`. Both save `step`, but rank 1 not in the second attempt.
    train = f"""
        r=$NODE_RANK n=$TITAN_ATTEMPT_NUMBER c=$TITAN_CHECKPOINT_DIR
        echo found $(cat $c/position-* $c/model $c/step 2>/dev/null)
        [ $r = 1 ] || echo model-$n > $c/model
        [ $r$n = 12 ] || echo $r-$n > $c/position-$r
        [ $r$n = 12 ] || echo step-$((n + r)) > $c/step
        [ $n = 1 ] || trap 'echo stopped > $c/position-$r; exit 1' TERM
        touch {tmp_path}/$n.$r; until [ -e {tmp_path}/$n.$((1 - r)) ]; do sleep 0.02; done
        [ $r$n != 12 ] || {{ sleep 60 & wait; }}
        [ $n = 3 ] || exit 1
        echo new-$r > out/part-$r; echo same > out/same; echo $r > out/train.log; echo $r > own
        mkdir many; for i in $(seq 150); do echo $r-$i > many/$r-$i; done
        [ $r = 0 ] || touch last
    """
    stale = "mkdir out; echo old > out/part-0; echo old > out/part-1"
    merge = "echo $(cat out/* many/1-150) $(ls many | wc -l) $(cat rank-*/own rank-*/out/*)"
    files = {"in": ["seed:out"], "out": ["out", "many", "own", "last"]}
    wanted = ["train:out/part-*", "train:out/same", "train:many", "train:rank-*"]
    jobs = [
        TitanJob("seed", command=stale, artifacts={"out": ["out"]}),
        TitanJob("train", command=train, nodes=2, retries=2, depends_on=["seed"], artifacts=files),
        TitanJob("merge", command=merge, depends_on=["train"], artifacts={"in": wanted}),
        TitanJob("mixed", command="cat own", depends_on=["train"], artifacts={"in": ["train:own"]}),
    ]
    client = reused.client
    run = await client.runs.submit("shards", jobs)
    await reused.wait_over(run.id, timeout_s=60)
    found = [
        await client.jobs.logs(run, "train", attempt=attempt, rank=rank)
        for attempt in (2, 3)
        for rank in (0, 1)
    ]
    assert [text.splitlines()[0] for text in found] == [
        "found 0-1 1-1 model-1 step-1",
        "found 0-1 1-1 model-1 step-1",
        "found 0-2 stopped model-2 step-2",
        "found 0-2 stopped model-2 step-2",
    ]
    assert await client.jobs.logs(run, "merge") == "new-0 new-1 same 1-150 300 0 1 0 1\n"
    assert "several ranks" in (await reused.jobs(run.id))["mixed"].reason


CLASHING = """
jobs:
  - id: train
    nodes: 2
    command: mkdir out; for i in $(seq {count}); do echo $NODE_RANK > out/$i.log; done
    artifacts: {{out: [out]}}
  - {{id: use, depends_on: [train], command: "grep 0 out/1.log", artifacts: {{in: ["train:out"]}}}}
"""


@pytest.mark.parametrize(
    ("count", "why"), [(1, "several ranks"), (RANK_CLASHES_MAX + 1, "ranks wrote different")]
)
async def test_a_path_about_which_ranks_differ_is_refused(reused, tmp_path, count, why):
    (folder := tmp_path / "project").mkdir()
    (folder / "p.yaml").write_text(CLASHING.format(count=count))
    env = {"TITAN_MASTERS": reused.addresses[0]}
    code, out, err = await titan("run", "p.yaml", cwd=folder, env=env)
    assert (code, why in out + err) == (1, True), (out, err)


TASK = """
import os, pathlib, sys, time
from titan.sdk import current
rank, folder = os.environ["NODE_RANK"], pathlib.Path(os.environ["TITAN_CHECKPOINT_DIR"])
gates = pathlib.Path(sys.argv[1])
if (gates / "rerun").exists():
    (gates / f"running-{rank}").touch()
    while rank == "0" and not (gates / "go").exists():
        time.sleep(0.02)
    pathlib.Path(f"part-{rank}").write_text(" ".join(sorted(os.listdir(folder))) + ";")
    sys.exit()
(folder / f"saved-{rank}").touch()
current().checkpoint()
(folder / f"saved-{rank}").unlink()
folder.rmdir()  # so the worker publishes nothing more
(gates / rank).touch()
while not (gates / str(1 - int(rank))).exists():
    time.sleep(0.02)
sys.exit(1)
"""


async def test_the_files_of_ranks_survive_a_rerun_a_new_leader_and_the_cache(reused, tmp_path):
    client, command = reused.client, [sys.executable, "-c", TASK, str(tmp_path)]
    files = {"out": ["part-*"]}
    jobs = [
        TitanJob("train", command=command, nodes=2, retries=0, cache=600, artifacts=files),
        TitanJob(
            "use", command="cat part-*", depends_on=["train"], artifacts={"in": ["train:part-*"]}
        ),
    ]
    run = await client.runs.submit("shards", jobs)
    assert (await reused.wait_over(run.id, timeout_s=40)).state == "FAILED"
    (tmp_path / "rerun").touch()
    await client.runs.rerun(run)

    async def exit_codes() -> list[int]:
        return [one.exit_code for one in (await client.jobs.get("train", run=run)).ranks]

    await reused.wait_until(exit_codes, lambda codes: codes == [None, 0], timeout_s=30)
    (await reused.kill_leader()).start()
    (tmp_path / "go").touch()
    assert (await reused.wait_over(run.id, timeout_s=60)).state == "COMPLETED"
    (tmp_path / "running-1").unlink()
    cached = await client.runs.submit("shards", jobs)
    await reused.wait_over(cached.id, timeout_s=30)
    assert not (tmp_path / "running-1").exists()
    for one in (run, cached):
        assert await client.jobs.logs(one, "use") == "saved-0 saved-1;" * 2
