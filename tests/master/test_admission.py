"""An overloaded master serves requests by priority, and a merely busy one serves them at once."""

from __future__ import annotations

import asyncio
import dataclasses
from collections import Counter
from pathlib import Path

import msgspec
import pytest

from tests.sim.loop import Life, SimLoop
from titan.api.attention import GetAttention
from titan.api.commands import encode_command
from titan.api.coordination import KvGet, KvList, KvPut
from titan.api.runs import CancelRun
from titan.errors import Unavailable
from titan.limits import CLIENT_ATTEMPT_TIMEOUT_S
from titan.master.access.admission import Admission, Priority
from titan.master.access.gateway import Route
from titan.master.metrics.loop_lag import LagMeter
from titan.master.process.config import MasterConfig
from titan.master.state.replica import Replica
from titan.master.wiring import Master
from titan.wire.messages import GetCluster, Message, Ok, Read, Write

READ, SUBMISSION = Priority.READ, Priority.SUBMISSION


def flood(priorities: list[Priority], *, cost_s: float) -> tuple[list[Priority], Counter, float]:
    """Return the served requests in order, the refusals, and the virtual time of the last answer."""
    errors, served, refused, ended_s = [], [], Counter(), []
    loop, life = SimLoop(on_error=lambda _, context: errors.append(context)), Life("m", 1)

    async def request(admission: Admission, priority: Priority) -> None:
        try:
            await admission.wait(priority)
        except Unavailable as error:
            refused[priority, error.code] += 1
        else:
            served.append(priority)
            loop.busy(life, cost_s)

    async def main() -> None:
        admission = Admission(lambda: True)
        await asyncio.gather(*(request(admission, priority) for priority in priorities))
        assert admission.is_refusing == bool(refused)
        ended_s.append(loop.time())

    loop.spawn(life, main(), name="flood")
    loop.run(600)
    assert not errors
    return served, refused, ended_s[0]


def test_submissions_overtake_reads_and_the_rest_is_refused_before_clients_time_out() -> None:
    served, refused, ended_s = flood([READ] * 500 + [SUBMISSION] * 200, cost_s=0.01)
    assert served.count(SUBMISSION) == 200
    assert 10 <= served[:200].count(READ) <= 30
    assert refused == {(READ, "unavailable"): 700 - len(served)}
    assert ended_s < CLIENT_ATTEMPT_TIMEOUT_S


def test_requests_that_the_master_has_time_for_are_neither_refused_nor_slowed() -> None:
    served, refused, ended_s = flood([READ, SUBMISSION] * 1000, cost_s=0.001)
    assert (len(served), refused) == (2000, {})
    assert ended_s < 2.1


async def test_an_abandoned_request_holds_up_no_other() -> None:
    admission = Admission(lambda: True)
    waits = [asyncio.create_task(admission.wait(READ)) for _ in range(30)]
    await asyncio.sleep(0)
    for wait in waits[:-1]:
        wait.cancel()
    assert (await asyncio.gather(*waits, return_exceptions=True))[-1] is None


@pytest.mark.parametrize(
    ("lags_ms", "is_stalling", "is_reported"),
    [
        ([40] * 1000, False, False),  # busy
        ([600_000], False, False),  # suspended once
        ([300, 0, 300], True, False),
        ([80] * 300, False, True),  # a CPU quota of a tenth
        ([80] * 100, False, False),
        ([900, 0] * 7, True, True),
        ([900, 0] * 30, True, True),
        ([900] * 30 + [0] * 750, False, False),
    ],
)
def test_only_repeated_stalls_are_an_overload(lags_ms, is_stalling, is_reported) -> None:
    meter = LagMeter(Replica())
    for lag_ms in lags_ms:
        meter.note(lag_ms, period_s=0.02)
    assert (meter.is_stalling, meter.is_overloaded()) == (is_stalling, is_reported)


def write(command, **more) -> Write:
    return Write(client="c", request=1, floor=0, command=encode_command(command), **more)


@pytest.mark.parametrize(
    ("message", "waits"),
    [
        (write(KvPut(key="k", value=b"")), True),
        (write(KvPut(key="k", value=b""), attempt=7), False),
        (write(CancelRun(run="r")), False),
        (Read(query=msgspec.msgpack.encode(KvList(prefix=""))), True),
        (Read(query=msgspec.msgpack.encode(KvGet(key=""))), False),
        (Read(query=msgspec.msgpack.encode(GetAttention())), False),
        (Read(query=b"\xc1"), False),
        (GetCluster(), False),
    ],
)
async def test_the_gateway_delays_only_new_work_and_reads(
    tmp_path: Path, message: Message, waits: bool
) -> None:
    master = Master(MasterConfig(data_dir=tmp_path))
    calls = {type(message): Route(lambda _: Ok())}
    gateway = dataclasses.replace(master.connections.gateway, calls=calls)
    assert gateway.call(message) == Ok()
    master.member.lag.is_stalling = True
    reply = gateway.call(message)
    assert (await reply if waits else reply) == Ok()
