"""`titan cluster upgrade` and `finalize`, beginning with running masters of 0.7.0."""

import json

import pytest

from tests.cluster import test_upgrade as upgrade
from tests.cluster.cluster import Cluster, running, titan, wait_until
from tests.cluster.test_upgrade import PATIENCE_S
from titan import __version__
from titan.api import commands
from titan.api.masters import version_of
from titan.errors import AccessDenied, Conflict
from titan.sdk import TitanJob
from titan.wire.messages import SnapshotTaken, TakeSnapshot

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]

OLD, NEW = "0.7.0", __version__


@pytest.fixture
def old():
    yield from upgrade.forked(upgrade.LATEST)


class Operator:
    """Does what the command names."""

    def __init__(self, cluster, old):
        self.cluster, self.old = cluster, old
        self.of_today = {one.name: one for one in cluster.processes.members}
        for members in (cluster.masters, cluster.workers):
            members[:] = [one.with_options(env=old) for one in members]

    async def run(self, *words):
        masters = ",".join(self.cluster.addresses)
        return await titan("cluster", *words, "--masters", masters, timeout_s=PATIENCE_S)

    async def ask(self, *words):
        code, out, err = await self.run(*words, "--json")
        assert code == 0, err
        return json.loads(out)

    async def next_step(self, *words):
        found = await wait_until(
            lambda: self.ask("upgrade", *words),
            lambda found: found["next"]["action"] != "wait",
            timeout_s=PATIENCE_S,
        )
        return found["next"]

    async def install(self, step):
        """Returns the kind of the machine."""
        cluster = self.cluster
        is_master = step["machine"] in cluster.addresses
        members = cluster.masters if is_master else cluster.workers
        place = cluster.addresses.index(step["machine"]) if is_master else 0
        env = {"upgrade": {}, "roll_back": self.old}[step["action"]]
        new = self.of_today[members[place].name].with_options(env=env)
        members[place] = await upgrade.replace(members[place], new)
        await cluster.wait_ready(timeout_s=PATIENCE_S)
        return "master" if is_master else "worker"

    async def follow(self, *words, until):
        done = []
        while (step := await self.next_step(*words))["action"] != until:
            done.append(await self.install(step))
            assert len(done) <= len(self.of_today)
        return done

    async def version(self):
        return version_of(await self.cluster.client.cluster.status())


async def test_an_upgrade_is_held_rolled_back_and_finalized(tmp_path, old):
    cluster = Cluster(tmp_path / "c", masters=3, workers=1, slots=2)
    operator, client = Operator(cluster, old), cluster.client
    async with running(cluster):
        first = await operator.ask("upgrade")
        assert (first["version"], first["is_held"], len(first["warnings"])) == (12, True, 1)
        assert [one["release"] for one in first["machines"]] == [OLD] * 4

        step = await operator.next_step()
        await operator.install(step)
        await operator.next_step()
        releases = {
            one["address"]: one["release"] for one in (await operator.ask("status"))["masters"]
        }
        assert releases == dict.fromkeys(cluster.addresses, OLD) | {step["machine"]: NEW}
        assert (await operator.run("finalize", "--allow-older-workers"))[0] == Conflict.exit_code
        assert await operator.follow(until="finalize") == ["master", "master", "worker"]

        await client._session.ask(TakeSnapshot(), SnapshotTaken)  # 0.7.0 has to open it
        assert await operator.version() == 12

        assert await operator.follow("--rollback", until="none") == ["worker", *["master"] * 3]
        assert not (await operator.ask("upgrade", "--rollback"))["is_held"]
        run = await client.runs.submit_job(TitanJob("back", command="true"))
        assert await run.wait(timeout=PATIENCE_S) == "COMPLETED"

        assert await operator.follow(until="finalize") == [*["master"] * 3, "worker"]
        assert await operator.version() == 12
        for before in (12, commands.VERSION):
            found = await operator.ask("finalize")
            assert found == {"version": commands.VERSION, "previous_version": before}
        assert (await operator.run("upgrade", "--rollback"))[0] == Conflict.exit_code


async def test_only_an_admin_starts_or_ends_a_hold(secure):
    async def exit_code(user, *words):
        return (await secure.titan(user, "cluster", *words))[0]

    async def is_held():
        _, out, _ = await secure.titan("admin", "cluster", "status", "--json")
        return json.loads(out)["holds_version"]

    assert await exit_code("ann", "upgrade") == AccessDenied.exit_code
    assert not await is_held()
    assert await exit_code("admin", "upgrade") == 0
    assert await exit_code("ann", "finalize") == AccessDenied.exit_code
    assert await exit_code("ann", "upgrade", "--rollback") == AccessDenied.exit_code
    assert await is_held()
    assert await exit_code("admin", "finalize") == 0
    assert not await is_held()


async def test_the_recommended_backup_ends_the_warning(tmp_path, old):
    cluster = Cluster(tmp_path / "c", masters=1, workers=0, slots=1)
    cluster.masters[0] = cluster.masters[0].with_options(env=old)
    async with running(cluster):
        env = {"TITAN_MASTERS": cluster.addresses[0]}

        async def warnings():
            _, out, _ = await titan("cluster", "upgrade", "--json", env=env)
            return json.loads(out)["warnings"]

        (warning,) = await warnings()
        words = warning.split("`")[1].replace("DIR", str(tmp_path / "backups")).split()
        assert (await titan(*words[1:], env=env))[0] == 0
        await wait_until(warnings, lambda found: not found, timeout_s=PATIENCE_S)
