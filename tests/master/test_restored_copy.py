"""A restored copy beside its original is not taken for it, and leaves its things alone."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.master.one_master import OneMaster, one_master
from titan.cli import main as cli_main
from titan.cli.local import quiet_ports
from titan.errors import Conflict
from titan.exec.config import WorkerConfig
from titan.exec.leader import session as worker_session
from titan.master.backups.place import BackupPlace
from titan.master.notices.web import WebHook
from titan.sdk import AsyncClient
from titan.wire.endpoint import listen
from titan.wire.handler import Refusing
from titan.wire.messages import ROLE_WORKER, Hello, MasterInfo, Welcome

POOL = ("pools", "set", "p", "--max", "0")


async def titan(*arguments: object, at: str = "") -> int:
    masters = ["--masters", at] if at else []
    return await asyncio.to_thread(cli_main.run, [*map(str, arguments), *masters])


async def until(look):
    async with asyncio.timeout(10):
        while not (found := await look()):
            await asyncio.sleep(0.02)
    return found


@dataclass
class Drill:
    original: str
    copy: str
    backups: Path
    master: OneMaster

    async def end_original(self) -> None:
        from titan.cli.ask import anyone_listens

        async def is_gone():
            return not await anyone_listens((self.original,))

        self.master.stop.set()
        await until(is_gone)


@contextlib.asynccontextmanager
async def drill(folder: Path, prepare=None, **options) -> AsyncIterator[Drill]:
    backups, data = folder / "backups", folder / "copy"
    async with one_master(folder / "original") as master:
        original, copy = master.config.listen, f"127.0.0.1:{quiet_ports(1)[0][0]}"
        async with AsyncClient(original) as client:
            await client._session.transport.cluster_version()
            if prepare:
                await prepare(client, original)
        assert await titan("cluster", "backups", "create", "--to", backups, at=original) == 0
        assert await titan("cluster", "restore", backups, "--data", data, "--listen", copy) == 0
        async with one_master(data, listen=copy, **options):
            yield Drill(original, copy, backups, master)


async def test_a_client_refuses_a_list_with_both_until_the_original_is_gone(tmp_path, caplog):
    async with drill(tmp_path) as both:
        for masters in ([both.copy, both.original], [both.original, both.copy]):
            async with AsyncClient(masters) as client:
                for _ in range(2):
                    with pytest.raises(Conflict) as refusal:
                        await client.store.set("k", "1")
                    assert refusal.value.reason == "mixed_clusters"
                    assert all(one in str(refusal.value) for one in masters)
        await both.end_original()
        for masters in ([both.copy, both.original], [both.original, both.copy]):
            async with AsyncClient(masters) as client:
                await client.store.set("k", "1")
    assert f"{both.original} does not answer" in caplog.text


async def test_a_client_refuses_unrelated_clusters_but_not_two_names_of_one(tmp_path):
    async with one_master(tmp_path / "a") as one, one_master(tmp_path / "b") as other:
        address = one.config.listen
        for master in (one, other):
            async with AsyncClient(master.config.listen) as client:
                await client.store.set("k", "1")
        async with AsyncClient([address, other.config.listen]) as client:
            with pytest.raises(Conflict):
                await client.store.set("k", "1")
        async with AsyncClient([address, address.replace("127.0.0.1", "localhost")]) as client:
            await client.store.set("k", "1")


async def test_a_list_of_members_costs_one_connection():
    greeted = []

    def greet(_connection, hello):
        greeted.append(hello)
        named = tuple(MasterInfo(id="", address=one.address) for one in masters)
        return Welcome(cluster_id="c", id="m", masters=named, age=1), Refusing()

    masters = [await listen("127.0.0.1:0", greet) for _ in range(3)]
    async with AsyncClient([one.address for one in masters]) as client:
        await client._session.transport.retry(lambda *_: asyncio.sleep(0))
    for one in masters:
        one.close()
        await one.wait_closed()
    assert len(greeted) == 1


async def test_a_worker_with_both_registers_with_neither(tmp_path, caplog):
    def registration():
        raise AssertionError("it registers")

    async def is_told():
        return running.done() or "different clusters" in caplog.text

    async with drill(tmp_path) as both:
        config = WorkerConfig(data_dir=tmp_path / "w", masters=(both.original, both.copy))
        session = worker_session.LeaderSession(config, hello=Hello(role=ROLE_WORKER, id="w"))
        running = asyncio.create_task(session.run(SimpleNamespace(registration=registration)))
        await until(is_told)
        session.close()
        await running
    (warning, *_) = (one for one in caplog.messages if "different clusters" in one)
    assert both.original in warning
    assert both.copy in warning


async def test_messages_of_a_copy_are_marked_until_the_channel_is_set_again(tmp_path, monkeypatch):
    sent = asyncio.Queue()

    async def send(_self, _address, message, *, fill):
        sent.put_nowait(message)
        return "200"

    async def prepare(_client, at):
        assert await titan("channels", "set", "ops", "http://127.0.0.1:1/", at=at) == 0

    async def told(at):
        assert await titan("channels", "test", "ops", at=at) == 0
        return await sent.get()

    monkeypatch.setattr(WebHook, "send", send)
    async with drill(tmp_path, prepare) as both:
        usual, marked = await told(both.original), await told(both.copy)
        assert marked.title == f"[restored copy] {usual.title}"
        assert marked.text.startswith(marked.title)
        assert both.copy in marked.body
        assert (usual.restored, marked.restored) == (False, True)
        await both.end_original()
        assert (await told(both.copy)).restored
        assert await titan("channels", "set", "ops", at=both.copy) == 0
        assert (await told(both.copy)).text == usual.text


async def test_taking_over_asks_while_the_original_lives(tmp_path, capsys):
    async def prepare(_client, at):
        assert await titan(*POOL, at=at) == 0

    async with drill(tmp_path, prepare) as both:
        restore = ("cluster", "restore", both.backups, "--data", tmp_path / "new", "--adopt-pools")
        bucket = ("s3://acme/titan", "--endpoint", "http://127.0.0.1:1", "--adopt")
        backup = ("cluster", "backups", "create", "--to", both.backups, "--keep", 1, "--adopt")
        before = BackupPlace(str(both.backups)).backups()
        for command, at in (
            (POOL, both.copy),
            (("cluster", "storage", "use", *bucket), both.copy),
            (backup, both.copy),
            (restore, ""),
        ):
            capsys.readouterr()
            assert await titan(*command, at=at) != 0, command
            error = capsys.readouterr().err
            assert both.original in error
            assert "--yes" in error
        assert BackupPlace(str(both.backups)).backups() == before
        assert await titan("pools", "set", "own", "--max", "0", at=both.copy) == 0
        assert await titan(*backup[:4], tmp_path / "own", at=both.copy) == 0
        assert await titan(*restore, "--yes") == 0
        await both.end_original()
        assert await titan(*POOL, at=both.copy) != 0  # it may only be an outage
        assert await titan(*POOL, "--yes", at=both.copy) == 0
        assert await titan(*backup, at=both.copy) == 0


async def test_a_drill_starts_nothing_until_it_is_told_to(tmp_path, capsys):
    incoming = tmp_path / "incoming"
    incoming.mkdir()

    async def prepare(_client, at):
        (tmp_path / "etl").mkdir()
        file, jobs = tmp_path / "etl" / "etl.yaml", [{"id": "a", "command": "true"}]
        triggers = {"drop": {"files": f"{incoming}/*", "every": "1s"}}
        file.write_text(json.dumps({"name": "etl", "jobs": jobs, "triggers": triggers}))
        assert await titan("deploy", file, at=at) == 0
        assert await titan("schedules", "set", "etl", "--every", "1s", at=at) == 0

    async def runs():
        return len(await client.runs.list())

    async def problems():
        capsys.readouterr()
        await titan("status", "--json", at=both.copy)
        return both.original in json.dumps(capsys.readouterr().out)

    async def next_times():
        capsys.readouterr()
        await titan("schedules", "list", "--json", at=both.copy)
        (one,) = json.loads(capsys.readouterr().out)
        for command in (("list",), ("get", "etl"), ("resume", "etl")):
            assert await titan("schedules", *command, at=both.copy) == 0
            assert ("held" in capsys.readouterr().out) == (one["next_ms"] is None)
        return one["upcoming"]

    async def fires():
        return await runs() > before

    async with drill(tmp_path, prepare, is_real=True) as both, AsyncClient(both.copy) as client:
        before = await runs()
        (incoming / "new").write_text("1")
        async with AsyncClient(both.original) as production:

            async def has_fired():
                return len(await production.runs.list()) > before + 2

            await until(has_fired)
        assert await runs() == before
        await until(problems)
        assert not await next_times()
        await both.end_original()
    # A new leader has never seen the original.
    async with (
        one_master(tmp_path / "copy", listen=both.copy, is_real=True),
        AsyncClient(both.copy) as client,
    ):
        await until(problems)
        assert await runs() == before
        assert await titan("deploy", tmp_path / "etl" / "etl.yaml", at=both.copy) == 0
        assert await titan("schedules", "set", "etl", "--every", "1s", at=both.copy) == 0
        assert not await problems()
        assert await next_times()
        await until(fires)


async def test_a_client_that_is_not_signed_in_does_not_settle_for_an_open_cluster(tmp_path):
    async with one_master(tmp_path / "a", tls=True) as secure, one_master(tmp_path / "b") as other:
        both = [secure.config.listen, other.config.listen]
        async with AsyncClient(other.config.listen) as client:
            await client.store.set("k", "1")
        await until(lambda: asyncio.sleep(0, len(secure.said) > 1))  # its tokens need a leader
        for masters in (both, both[::-1]):
            async with AsyncClient(masters) as client:
                with pytest.raises(Conflict):
                    await client.store.set("k", "2")


async def test_doctor_names_addresses_of_different_clusters(tmp_path, capsys):
    async with drill(tmp_path) as both:
        assert await titan("doctor", at=f"{both.original},{both.copy}") == 1
        assert f"{both.copy} to a restored copy" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("cluster_id", "age", "is_refused"), [("c", 1, True), ("c", 0, False), ("empty", 0, False)]
)
async def test_a_returned_majority_is_not_used_beside_a_copy_at_a_members_address(
    cluster_id, age, is_refused
):
    def as_original(_connection, _hello):
        named = tuple(MasterInfo(id="", address=one) for one in (first, second))
        fields = {"masters": named, "address": first, "leader": first, "unreached": (second,)}
        return Welcome(cluster_id="c", id="m", **fields), Refusing()

    def as_other(_connection, _hello):
        fields = {"masters": (MasterInfo(id="", address=second),), "address": second}
        return Welcome(cluster_id=cluster_id, id="n", age=age, **fields), Refusing()

    masters = [await listen("127.0.0.1:0", greet) for greet in (as_original, as_other)]
    first, second = (one.address for one in masters)
    try:
        async with AsyncClient([first, second]) as client:
            with pytest.raises(Conflict) if is_refused else contextlib.nullcontext() as raised:
                await client._session.transport.retry(lambda *_: asyncio.sleep(0))
        assert not is_refused or raised.value.reason == "mixed_clusters"
    finally:
        for one in masters:
            one.close()
            await one.wait_closed()


async def test_both_sides_of_a_split_list_it(tmp_path, monkeypatch):
    async def voters():
        return sum(not one.is_learner for one in (await client.cluster.status()).masters) == 3

    async def splits(address):
        async with AsyncClient(address) as asked:
            return [one for one in (await asked.get_attention()).items if one.subject == "split"]

    monkeypatch.setattr("titan.master.leader.problems.MASTERS_PERIOD_S", 0)
    a, b, c = (f"127.0.0.1:{port}" for port, _ in quiet_ports(3))

    def master(name, address, **options):
        return one_master(tmp_path / name, listen=address, http="", **options)

    async with (
        master("a", a),
        master("b", b, join=(a,)),
        master("c", c, join=(a,)),
        AsyncClient(a) as client,
    ):
        await until(voters)
    restore = "cluster", "restore", tmp_path / "c", "--data", tmp_path / "copy", "--listen", c
    assert await titan(*restore) == 0

    async def is_over():
        return not await splits(c)

    async with master("copy", c):
        assert await is_over()
        async with master("a", a), master("b", b):
            (old,), (new,) = await until(lambda: splits(a)), await until(lambda: splits(c))
            assert (old.kind, new.kind) == ("master", "master")
            assert c in old.cause
            assert a in new.cause
            assert await titan("doctor", "--container-engine", "none", at=c) == 1
        await until(is_over)
