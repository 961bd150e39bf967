"""Real programs of a release before the previous one are refused, and their data is taken over."""

import asyncio
import json
import os
import re
import sys
from typing import Final

import pytest

from tests.cluster import forks
from tests.cluster.cluster import Cluster, Member, kill, running, titan, wait_until
from tests.cluster.test_upgrade import LATEST, RELEASE_0_6, checkout
from titan.api import commands
from titan.api.masters import version_of
from titan.cli.local import quiet_ports
from titan.sdk import TitanJob
from titan.wire.floor import FLOOR

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]

PATIENCE_S: Final = 90.0


@pytest.fixture(scope="module")
def old():
    env = checkout(RELEASE_0_6)
    with forks.of_release(env):
        yield env


async def released_titan(env, cluster, *arguments):
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "titan.cli.main", *arguments,
        env={**os.environ, **env, "TITAN_MASTERS": ",".join(cluster.addresses)}, cwd=cluster.data,
        stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
    )  # fmt: skip
    said, _ = await process.communicate()
    return process.returncode, " ".join(said.decode().split())


async def logged(member, *words):
    async def look():
        return member.log.read_text()

    await wait_until(look, lambda log: all(one in log for one in words), timeout_s=PATIENCE_S)


async def version(cluster):
    return version_of(await cluster.client.cluster.status())


async def run_a_job(cluster):
    run = await cluster.client.runs.submit_job(TitanJob("a", command="true"))
    assert await run.wait(timeout=PATIENCE_S) == "COMPLETED"


async def test_an_old_client_and_an_old_worker_show_the_upgrade_step(tmp_path, old):
    async with running(Cluster(tmp_path, masters=1, workers=0, slots=1)) as cluster:
        code, said = await released_titan(old, cluster, "runs")
        assert code == 77, said
        assert f"this client runs Titan before {FLOOR.name}" in said
        assert "where this client runs" in said

        (tmp_path / "other").mkdir()
        [worker] = Cluster(tmp_path / "other", masters=1, workers=1, slots=1).workers
        worker = worker.with_options("--masters", cluster.addresses[0], env=old)
        worker.start()
        try:
            await logged(
                worker,
                "WARNING",
                f"this worker runs Titan before {FLOOR.name}",
                "restart the worker",
            )
            assert worker.is_alive, "it keeps its jobs until it is upgraded"
            assert await cluster.list_workers() == []
        finally:
            worker.kill()


async def test_the_previous_release_reads_and_checks_the_cluster(tmp_path):
    previous = checkout(LATEST)
    async with running(Cluster(tmp_path, masters=1, workers=1, slots=1)) as cluster:
        code, said = await released_titan(previous, cluster, "run", "--", "echo", "hello")
        assert (code, "hello" in said) == (0, True), said
        for command in ("runs", "doctor"):
            _, said = await released_titan(previous, cluster, command)
            assert "works only with" not in said


async def test_an_old_cluster_upgrades_by_stopping_all_masters(tmp_path, old):
    cluster = Cluster(tmp_path, masters=3, workers=1, slots=1)
    today = list(cluster.masters)
    cluster.masters[:] = [one.with_options(env=old) for one in today]
    cluster.processes.start()
    try:
        await logged(cluster.workers[0], "WARNING", "cluster version 11", "stop all masters")
        assert (await released_titan(old, cluster, "store", "set", "kept", "yes"))[0] == 0
        code, _, said = await titan("runs", env={"TITAN_MASTERS": ",".join(cluster.addresses)})
        assert code == 77
        assert "stop all masters" in said

        # One master stays on the old release, and the other two do not wait for it.
        for at in (0, 1):
            kill(cluster.masters[at])
        for at in (0, 1):
            cluster.masters[at] = today[at]
            today[at].start()
        await logged(cluster.masters[2], "WARNING", f"before {FLOOR.name}", "stop all masters")
        await wait_until(lambda: version(cluster), FLOOR.version.__eq__, timeout_s=PATIENCE_S)
        assert await cluster.client.store.get("kept") == "yes"
        await run_a_job(cluster)

        kill(cluster.masters[2])
        cluster.masters[2] = today[2]
        today[2].start()
        await wait_until(lambda: version(cluster), commands.VERSION.__eq__, timeout_s=PATIENCE_S)
    except AssertionError:
        cluster.show_logs()
        raise
    finally:
        await cluster.stop()


async def test_a_new_cluster_with_a_hold_works_at_the_floor(tmp_path):
    made = Cluster(tmp_path, masters=1, workers=1, slots=1)
    made.masters[:] = [one.with_options("--hold-version") for one in made.masters]
    async with running(made) as cluster:
        await run_a_job(cluster)
        assert await version(cluster) == FLOOR.version


async def test_a_restarted_master_of_the_previous_release_is_not_taken_for_an_old_one(tmp_path):
    """Its state is at version 1 until it has a quorum, for which it needs today's master."""
    first, second = (f"127.0.0.1:{port}" for port, _ in quiet_ports(2))

    def master(name, address, *options, env=()):
        words = ["master", "--data", str(tmp_path / name), "--listen", address, "--http", ""]
        return Member(name, [*words, *options], log=tmp_path / f"{name}.log", env=dict(env))

    async def does(*words):
        env = {"XDG_CONFIG_HOME": str(tmp_path / "admin"), "TITAN_MASTERS": f"{first},{second}"}
        code, out, err = await titan(*words, env=env, timeout_s=PATIENCE_S)
        assert code == 0, err
        return out

    async def voters():
        status = json.loads(await does("cluster", "status", "--json"))
        return sum(not one["is_learner"] for one in status["masters"])

    members = [previous := master("previous", first, "--tls", env=checkout(LATEST))]
    previous.start()
    try:
        await logged(previous, "titan-join-master", "titan-join-admin")
        tokens = {
            role: re.findall(rf"titan-join-{role}\S+", previous.log.read_text())[0]
            for role in ("master", "admin")
        }
        members.append(master("today", second, "--join", first, "--token", tokens["master"]))
        members[-1].start()
        await does("login", first, "--token", tokens["admin"], "--username", "a")
        await wait_until(voters, lambda count: count == 2, timeout_s=PATIENCE_S)
        kill(previous).start()
        await does("store", "set", "k", "v")
        assert "works only with" not in members[-1].log.read_text()
    finally:
        for member in members:
            member.kill()
            sys.stderr.write(member.last_words(lines=20))
