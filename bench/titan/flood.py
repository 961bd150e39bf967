"""Floods a master that has 2 GiB of address space with each command that a submitter may send.

python -m bench.titan.flood [--seconds 60] [--masters 3] [--budget 100MiB] [NAME …]

A flood ends when the master refuses or stops growing. The master must then accept a delete, write a
snapshot and restart under the same cap. Exits with 1 if it does not. Uses loopback only.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import resource
import subprocess
import sys
import tempfile
import time
import typing
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

import msgspec
import psutil

from titan.api.commands import KINDS
from titan.api.coordination import KvPut
from titan.api.mutations import Add
from titan.api.pipelines import SavePipeline
from titan.api.runs import SubmitRun
from titan.api.schedules import SetSchedule
from titan.api.storage import WHOLE_CLUSTER, SetStorageBudget
from titan.cli.local import quiet_ports
from titan.errors import TitanError
from titan.limits import GIB, MIB
from titan.sdk import AsyncClient
from titan.security.permissions import SUBMIT
from titan.spec.byte_sizes import parse_size
from titan.spec.model import JobSpec, ScheduleSpec
from titan.wire.messages import TakeSnapshot

CAP: Final = 2 * GIB
IN_FLIGHT: Final = 64
TASKS: Final = 100
TEXT: Final = "x" * 60_000
DATA: Final = TEXT.encode()
NIGHTLY: Final = ScheduleSpec(cron="0 3 1 1 *", overlap="allow")
_fields_of: Final = cache(msgspec.structs.fields)
COMMANDS: Final = {
    kind.__struct_config__.tag: kind
    for kind in KINDS
    if kind.client_may and kind.rules.permission.right == SUBMIT
}


def jobs(count: int, prefix: object = "", **fields: Any) -> tuple[JobSpec, ...]:
    """Jobs that no worker takes, unless `requirement` says otherwise."""
    fields = {"shell": b"true", "requirement": ("NONE",)} | fields
    return tuple(JobSpec(id=f"j{prefix}-{one}", **fields) for one in range(count))


LARGE: Final = jobs(4, env={"A": TEXT})
TINY: Final = jobs(2000)
ITEMS: Final = msgspec.json.encode(list(range(1000)))
SUBRUNS: Final = tuple(JobSpec(id=f"s{one}", type="pipeline", pipeline="p") for one in range(900))
# The fields of the n-th command, for those that can make the state grow. Others are filled by type.
WORST: Final[dict[str, Callable[[int], dict[str, Any]]]] = {
    "kv.put": lambda _: {"value": DATA * 2},
    "kv.cas": lambda _: {"expected": None, "value": DATA * 2},
    "kv.incr": lambda n: {"key": f"{n:0200}"},
    "run.mutate": lambda n: {"run": "live", "edits": (Add(jobs=jobs(4, n, env={"A": TEXT})),)},
    "service.deploy": lambda n: {
        "wait_ms": 10**7,
        "jobs": jobs(4, n, type="service", env={"A": TEXT}),
    },
    "pipeline.apply": lambda n: {"steps": (SavePipeline(name=f"p{n}", jobs=LARGE),)},
    "schedule.backfill": lambda _: {
        "name": "p",
        "from_ms": 10**12,
        "until_ms": 10**12 + 3 * 10**10,
    },
    "kv.sadd": lambda n: {"key": f"s{n // 65_000}", "member": f"{n:04000}"},
    "effects.commit": lambda n: {
        "effects": tuple(
            KvPut(key=f"{n}/{one:0200}", value=b"", ttl_ms=10**8) for one in range(900)
        )
    },
    "lock.acquire": lambda _: {"ttl_ms": 10**7, "data": TEXT[:4000]},
    "signal.send": lambda n: {"run": "live", "job": f"j-{n % TASKS}", "payload": DATA},
    "note.add": lambda _: {"run": "live", "text": TEXT[:2000]},
    "attempt.step": lambda _: {"value": DATA},
    "attempt.output": lambda _: {"value": DATA},
    "pipeline.save": lambda _: {"jobs": LARGE},
    "pipeline.submit": lambda _: {"name": "p"},
    "schedule.set": lambda _: {"pipeline": "p", "spec": NIGHTLY},
    "schedule.trigger": lambda _: {"name": "p"},
    "run.stage": lambda _: {"part": 0, "jobs": TINY},
    "run.add_jobs": lambda n: {"run": "live", "jobs": jobs(4, n, env={"A": TEXT})},
    "run.submit": lambda _: {"jobs": LARGE},
    "run.submit tiny": lambda _: {"jobs": TINY},
    "run.submit parameters": lambda _: {
        "jobs": TINY[:1],
        "parameters": {f"p{one}": "ab" for one in range(7000)},
    },
    "run.submit foreach": lambda _: {
        "jobs": jobs(1, env={"A": TEXT[:50_000]}, foreach_items=ITEMS)
    },
    "run.submit sub-runs": lambda _: {"jobs": SUBRUNS},
    "run.submit outputs": lambda _: {
        "jobs": jobs(500, shell=b"printf %060000d 1 >$TITAN_OUTPUT", requirement=("GENERAL",))
    },
}


def command_of(name: str, number: int) -> Any:
    """The n-th command of a flood: fresh, long names in every required field."""
    kind = COMMANDS[name.split(maxsplit=1)[0]]
    given = WORST[name](number) if name in WORST else {}
    return _filled(kind, number, **given)


def _filled(kind: Any, number: int, /, **given: Any) -> Any:
    if typing.get_origin(kind) is typing.Annotated:
        kind = typing.get_args(kind)[0]
    kind = getattr(kind, "__supertype__", typing.get_origin(kind) or kind)
    if kind is str:
        return f"n{number:0120}"
    if not issubclass(kind, msgspec.Struct):
        return kind()
    fields = (one for one in _fields_of(kind) if one.required and one.name not in given)
    return kind(**given, **{one.name: _filled(one.type, number) for one in fields})


def start(stack: ExitStack, *words: str, log: Path) -> subprocess.Popen[bytes]:
    process = subprocess.Popen(
        [sys.executable, "-m", "titan", *words],
        stdout=stack.enter_context(log.open("ab")),
        stderr=subprocess.STDOUT,
        preexec_fn=partial(resource.setrlimit, resource.RLIMIT_AS, (CAP, CAP)),  # noqa: PLW1509
    )
    stack.callback(process.wait)
    stack.callback(process.kill)
    return process


async def prepare(client: AsyncClient, *, needs_tasks: bool) -> None:
    await client._session.write(SavePipeline(name="p", jobs=jobs(50, env={"A": TEXT[:4000]})))
    await client._session.write(SetSchedule(name="p", pipeline="p", spec=NIGHTLY))
    needs = ("GENERAL" if needs_tasks else "NONE",)
    live = jobs(TASKS, shell=b"exec sleep 999", requirement=needs)
    await client._session.write(SubmitRun(run="live", name="live", jobs=live))
    while needs_tasks and not all(job.attempts for job in await client.jobs.list("live")):
        await asyncio.sleep(0.1)


async def flood(client: AsyncClient, name: str, *, pid: int, seconds: float, as_task: bool) -> str:
    """Returns how many commands were sent, and the last refusal."""
    numbers, refusal = itertools.count(), ""

    async def send() -> None:
        nonlocal refusal
        for number in numbers:
            try:
                attempt = 1 + number % TASKS if as_task else 0
                await client._session.write(command_of(name, number), attempt=attempt)
            except TitanError as error:
                refusal = str(error)
            if name.endswith("outputs"):  # the workers make it grow
                return

    senders = [asyncio.create_task(send()) for _ in range(IN_FLIGHT)]
    sizes, until = [0, 0], time.monotonic() + seconds
    while time.monotonic() < until and (len(sizes) < 4 or sizes[-1] > sizes[-3] + 4 * MIB):
        await asyncio.sleep(3 if name in WORST else 0.3)
        sizes.append(max(sizes[-1], psutil.Process(pid).memory_info().rss))
    for sender in senders:
        sender.cancel()
    for end in await asyncio.gather(*senders, return_exceptions=True):
        if isinstance(end, Exception):
            raise end
    return f"{next(numbers):7} sent  {refusal[:110]}"


def peak_mib(pid: int, field: str) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split(f"{field}:")[1].split()[0]) // 1024


async def trial(names: list[str], *, seconds: float, masters: int, budget: int) -> None:
    """Floods one cluster with each of `names` in turn."""
    addresses = [f"127.0.0.1:{port}" for port, _ in quiet_ports(masters)]
    peers = ",".join(addresses)
    as_task = [name for name in names if name.startswith(("attempt.", "effects.", "budget."))]
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        log = Path(folder, "log")
        launch = partial(start, stack, log=log)
        nodes = [
            ("node", "--listen", one, "--peers", peers, "--http", "", "--data", f"{folder}/{at}")
            for at, one in enumerate(addresses)
        ]
        processes = [launch(*node) for node in nodes]
        if as_task or names[0].endswith("outputs"):
            slots = str(TASKS if as_task else 4)
            options = "--slots", slots, "--container-engine", "none"
            launch("worker", "--masters", peers, *options, "--data", f"{folder}/w")
        async with AsyncClient(masters=addresses) as client:
            if budget:
                await client._session.write(
                    SetStorageBudget(name=WHOLE_CLUSTER, memory_bytes=budget)
                )
            await prepare(client, needs_tasks=bool(as_task))
            for name in names:
                pid = processes[0].pid
                end = await flood(client, name, pid=pid, seconds=seconds, as_task=name in as_task)
                print(f"{name:22} {end}", flush=True)
            if any(one.poll() is not None for one in processes):
                sys.exit(f"a master died:\n{log.read_text()[-2000:]}")
            await client.store.delete("any")
            await client._session.transport.retry(
                lambda link, left_s: link.call(TakeSnapshot(), timeout_s=left_s), timeout_s=120
            )
            peaks = [max(peak_mib(one.pid, of) for one in processes) for of in ("VmHWM", "VmPeak")]
            for process in processes:
                process.kill()
                process.wait()
            used = await used_after_restart(client, [launch(*node) for node in nodes], log=log)
        print(f"  restarted with {used} MiB; peak {peaks[0]} MiB resident, {peaks[1]} MiB virtual")


async def used_after_restart(
    client: AsyncClient, masters: list[subprocess.Popen[bytes]], *, log: Path
) -> int:
    until = time.monotonic() + 120  # a million jobs take longer to load than a client waits
    while time.monotonic() < until and all(one.poll() is None for one in masters):
        with suppress(TitanError):
            await client.store.get("any")
            return (await client.cluster.storage.get())[0].memory_bytes // MIB
    sys.exit(f"no restart:\n{log.read_text()[-2000:]}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", default=sorted({*COMMANDS, *WORST}))
    parser.add_argument("--seconds", type=float, default=60, help="of one flood, at most")
    parser.add_argument("--masters", type=int, default=1)
    parser.add_argument("--budget", type=parse_size, default=0, help="a smaller one fills sooner")
    options = parser.parse_args()
    others = [name for name in options.names if name not in WORST]
    for names in (*([name] for name in options.names if name in WORST), others):
        if names:
            how = {name: getattr(options, name) for name in ("seconds", "masters", "budget")}
            asyncio.run(trial(names, **how))


if __name__ == "__main__":
    main()
