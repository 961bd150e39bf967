"""Storage budgets: what is measured, what is refused, and what is always accepted."""

from __future__ import annotations

import asyncio
import gc
import tracemalloc
from itertools import islice
from types import SimpleNamespace

import pytest

from bench.titan import flood
from tests.cluster.cluster import wait_until
from tests.fsm.driver import MachineDriver, job
from tests.fsm.logs import long_log
from tests.master.one_master import one_master
from titan.api.cluster import SetRetention
from titan.api.commands import KINDS, VERSION, decode_client_command, encode_command
from titan.api.files import PublishBlob
from titan.api.pipeline_changes import ApplyPipelineChanges
from titan.api.pipelines import DeletePipeline, SavePipeline, SubmitSaved
from titan.api.rules import Growth
from titan.api.runs import CancelRun, SubmitRun
from titan.api.storage import Allowance, SetAllowances, SetStorageBudget
from titan.api.triggers import SetTriggers
from titan.consensus.disk import OsDisk
from titan.errors import DiskFull, LimitExceeded, UserError
from titan.fsm.machine import Machine
from titan.fsm.state.model import RecentRequests
from titan.fsm.state.storage import StorageAccount
from titan.limits import MIB
from titan.master.storage.budgets import Budgets
from titan.master.storage.monitor import StorageMonitor
from titan.master.storage.usage import Usage, measure
from titan.sdk import AsyncClient
from titan.spec.byte_sizes import parse_size
from titan.wire.messages import GetStorage, Write


@pytest.mark.parametrize(
    ("name", "count", "copies"),
    [
        ("kv.put", 9, 2), ("kv.sadd", 99, 2), ("lock.acquire", 99, 2), ("pipeline.save", 4, 1),
        ("run.submit", 4, 1), ("run.submit tiny", 1, 1), ("run.submit parameters", 2, 1),
    ],
)  # fmt: skip
def test_measured_memory_is_close_to_allocated_memory(name, count, copies):
    machine = MachineDriver()
    for number in range(count):
        machine.do(flood.command_of(name, number))
    blocks, restored, usage = list(machine.machine.freeze()), Machine(), Usage()
    gc.collect()
    tracemalloc.start()
    restored.restore(blocks)
    allocated = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    list(measure(restored.state, usage))
    assert 0.85 < usage.memory["*"] / copies / allocated < 1.3
    assert usage.memory["default"] > 0.8 * usage.memory["*"]


def test_the_flood_can_send_every_command_and_every_delete_is_always_accepted():
    for name in (*flood.COMMANDS, *flood.WORST):
        command = flood.command_of(name, 1)
        assert type(decode_client_command(encode_command(command))) is type(command)
    for kind in KINDS:
        if kind.client_may and kind.__name__.startswith(("Delete", "Cancel", "Remove", "Revoke")):
            assert kind.growth is Growth.NONE, kind


def test_sizes_are_read_as_typed():
    typed = ("7", "1.5 gb", "2GiB", "2Gi", "3M")
    assert [parse_size(one) for one in typed] == [7, 15 * 10**8, 2 << 30, 2 << 30, 3 * 10**6]


def budgets_at(used, *, baseline):
    usage = Usage()
    usage.add("a", "keys", size=used * MIB)
    accounts = {"a": StorageAccount(memory_bytes=100 * MIB, baseline_bytes=baseline)}
    return Budgets(usage, accounts, ("default", "a"), machine_bytes=3000 * MIB)


def test_jobs_are_held_a_tenth_above_the_budget_or_above_what_was_there_before():
    assert not budgets_at(109, baseline=0).allowance("a").hold
    assert "namespace a uses 110.0 MiB" in budgets_at(110, baseline=0).allowance("a").hold
    assert not budgets_at(110, baseline=0).allowance("default").hold
    opened = budgets_at(300, baseline=None)
    assert opened.room("a", is_ongoing=False)["a"] < 0
    assert (opened.allowance("a").hold, opened.allowance("a").baseline_bytes) == ("", 300 * MIB)
    assert budgets_at(310, baseline=300 * MIB).allowance("a").hold


def allow(machine, size, hold=""):
    allowance = Allowance(expanded_bytes_max=size, baseline_bytes=0, hold=hold)
    machine.do(SetAllowances(allowances={"default": allowance}))


def test_small_commands_expand_only_within_the_allowance():
    machine = MachineDriver()
    machine.do(SavePipeline(name="p", jobs=flood.LARGE))
    allow(machine, 300_000)
    machine.do(SubmitSaved(run="r1", name="p"))
    assert machine.refuse(SubmitSaved(run="r2", name="p")) == "too_large"
    allow(machine, 600_000)
    machine.do(SubmitSaved(run="r2", name="p"))


def test_a_hold_stops_job_starts_until_the_leader_ends_it():
    machine = MachineDriver()
    run = machine.submit([job("a")])
    allow(machine, 0, hold="over its budget")
    with pytest.raises(AssertionError, match="paused"):
        machine.assign(run, "a")
    allow(machine, 0)
    machine.run_job(run, "a")


async def fill(client):
    for number in range(100):
        await client.store.set(f"page/{number}", "x" * 100_000)


async def test_a_full_namespace_is_refused_by_name_and_can_free_space(tmp_path):
    async with (
        one_master(tmp_path / "m") as master,
        AsyncClient(masters=[master.config.listen]) as admin,
        AsyncClient(masters=[master.config.listen], namespace="a") as user,
    ):
        with pytest.raises(UserError, match="between 1 MB"):
            await admin.cluster.storage.set("a", memory=512)
        await admin.cluster.storage.set("a", memory="4MB")
        await admin.channels.set("ops", f"http://{master.config.listen}/", on={"storage": 0})
        for client, run in ((user, "mine"), (admin, "other")):
            await client._session.write(SubmitRun(run=run, name="big", jobs=flood.LARGE))
        with pytest.raises(LimitExceeded, match=r"namespace a uses .* budget of 3.8 MiB \(keys: "):
            await fill(user)
        assert len(await user.store.list("page/")) == 19
        await admin.store.set("unaffected", "1")
        assert [one.name for one in await user.cluster.storage.get()] == ["*", "a"]
        (notice,) = await wait_until(admin.channels.messages, bool, timeout_s=30)
        assert "namespace a uses" in notice.what

        await user._session.write(CancelRun(run="mine"))
        await admin._session.write(CancelRun(run="other"))
        assert await user.cluster.storage.prune(older_than=3600) == 0
        assert await user.cluster.storage.prune(older_than=0) == 1
        assert (await admin.runs.get("other")).over
        await user.store.set("fits", "again")

        file = tmp_path / "model"
        file.write_bytes(bytes(2 * MIB))
        await user.artifacts.publish("model", file)
        await admin.cluster.storage.set("a", disk="1MB")
        with pytest.raises(LimitExceeded, match=r"2\.0 MiB of its disk budget"):
            await user.artifacts.publish("copy", file)
        await wait_until(user.runs.pauses, bool, timeout_s=30)
        await user.artifacts.delete("model")
        await wait_until(user.runs.pauses, lambda pauses: not pauses, timeout_s=30)


async def test_a_full_disk_accepts_deletes_cancels_and_retention(tmp_path, monkeypatch):
    monkeypatch.setattr("titan.sdk.transport.retry.CLIENT_DISK_FULL_PATIENCE_S", 0)
    monkeypatch.setattr("titan.consensus.room._CHECK_S", -1)
    async with (
        one_master(tmp_path) as master,
        AsyncClient(masters=[master.config.listen]) as client,
    ):
        await client.cluster.storage.set(disk="1MB")
        (tmp_path / "large").write_bytes(bytes(MIB))
        with pytest.raises(DiskFull, match="disk budget of 976"):
            await client.artifacts.publish("large", tmp_path / "large")
        await client.store.set("a", "1")
        await client._session.write(SubmitRun(run="r", name="r", jobs=flood.LARGE))
        monkeypatch.setattr(OsDisk, "free_bytes", lambda *_: 0)
        with pytest.raises(DiskFull):
            await client.store.set("b", "1")
        assert await client.store.delete("a")
        await client._session.write(CancelRun(run="r"))
        await client._session.write(SetRetention(runs_max=0))
        await wait_until(client.runs.list, lambda runs: not runs, timeout_s=30)


async def test_a_sync_that_only_deletes_passes_a_full_budget_and_disk(tmp_path, monkeypatch):
    monkeypatch.setattr("titan.sdk.transport.retry.CLIENT_DISK_FULL_PATIENCE_S", 0)
    monkeypatch.setattr("titan.consensus.room._CHECK_S", -1)
    saves = tuple(SavePipeline(name=f"p{number}", jobs=(job("a"),)) for number in range(100))
    deletes = (
        SetTriggers(pipeline="p0", triggers={}),
        *(DeletePipeline(name=one.name) for one in saves),
    )
    async with (
        one_master(tmp_path) as master,
        AsyncClient(masters=[master.config.listen]) as client,
    ):
        await client.cluster.storage.set(memory="1MB")
        await client._session.write(ApplyPipelineChanges(steps=saves))
        with pytest.raises(LimitExceeded):
            await fill(client)
        with pytest.raises(LimitExceeded):
            await client._session.write(ApplyPipelineChanges(steps=(*deletes[:2], saves[1])))
        monkeypatch.setattr(OsDisk, "free_bytes", lambda *_: 0)
        await client._session.write(ApplyPipelineChanges(steps=deletes))
        assert not await client.pipelines.list()


def test_entries_can_be_applied_between_the_steps_of_a_measurement():
    machine, walks = Machine(), {}
    for index, entry in enumerate(long_log(1, steps=300, first=VERSION), start=1):
        machine.apply(index, entry)
        if index % 10 == 0:
            usage = Usage()
            walks[measure(machine.state, usage)] = usage
        for walk in walks:
            list(islice(walk, 5))
    for walk, usage in walks.items():
        list(walk)
        assert 0 <= usage.memory["default"] < usage.memory["*"]


def test_a_file_that_arrives_during_a_measurement_is_left_to_the_next():
    machine, usage = MachineDriver(), Usage()
    machine.submit([job("a")])
    walk = measure(machine.state, usage)
    next(walk)
    machine.do(PublishBlob(digest="0" * 64, size=MIB, holders=("m1",)))
    list(walk)
    assert usage.disk["*"] == 0


@pytest.fixture
async def monitored():
    machine = MachineDriver()
    machine.do(SetStorageBudget(name="default", memory_bytes=MIB, disk_bytes=MIB))
    replica = SimpleNamespace(state=machine.state, applied_bytes=0)
    monitor = StorageMonitor(replica, memory_bytes=3000 * MIB, free_disk_bytes=lambda: 1 << 40)
    task = asyncio.create_task(monitor.run())
    yield machine, monitor
    task.cancel()
    await asyncio.wait([task])


def admit(monitor, command, request=1):
    message = Write(client="c", request=request, floor=1, command=encode_command(command))
    return asyncio.wait_for(monitor.admit(message, command), 20)


async def test_uploads_of_other_namespaces_do_not_block_a_write(monitored):
    _, monitor = monitored
    await monitor.refresh()
    monitor.published(2 * MIB)
    await admit(monitor, flood.command_of("kv.put", 1))
    assert not monitor.refused_total


async def test_a_full_budget_admits_retries_of_applied_writes_and_deletes(monitored, monkeypatch):
    machine, monitor = monitored
    for number in range(20):
        machine.do(command := flood.command_of("kv.put", number))
    session = machine.state.sessions["c"] = RecentRequests(expires_ms=1)
    session.results[1] = b""
    await admit(monitor, command, request=1)
    with pytest.raises(LimitExceeded):
        await admit(monitor, command, request=2)
    monkeypatch.setattr("titan.limits.STORAGE_WAITING_BYTES_MAX", 0)
    await admit(monitor, CancelRun(run="r"), request=3)


async def test_a_measurement_is_outdated_as_soon_as_a_budget_change_is_admitted(monitored):
    machine, monitor = monitored
    await monitor.refresh()
    monitor.last_write = asyncio.Future()
    await admit(monitor, change := SetStorageBudget(name="default", memory_bytes=2 * MIB))
    assert monitor.is_reconfigured
    monitor.last_write.set_result(machine.do(change))
    await monitor.refresh()
    assert not monitor.is_reconfigured


async def test_a_slow_measurement_delays_neither_a_refusal_nor_a_report(monkeypatch):
    monkeypatch.setattr("titan.master.storage.monitor._PATIENCE_S", 0)
    # It is not running, so the next measurement never ends.
    monitor = StorageMonitor(MachineDriver(), memory_bytes=3000 * MIB, free_disk_bytes=int)
    monitor.budgets = budgets_at(120, baseline=0)
    command = flood.command_of("kv.put", 1)
    write = Write(client="c", request=1, floor=1, command=encode_command(command), namespace="a")
    with pytest.raises(LimitExceeded, match="namespace a uses 120"):
        await monitor.admit(write, command)
    assert b"keys" in (await monitor.report(GetStorage(is_fresh=True))).value
