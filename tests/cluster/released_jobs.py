"""Jobs and calls that are submitted with a release's library and outlive that release's worker.

Each of `HELD` notes its start in a folder and goes on when a file there tells it to. The program prints
their results as JSON. `test_upgrade.py` runs it as a project of its own.
"""

# ruff: noqa: T201

import asyncio
import json
import sys
import time
from fractions import Fraction
from pathlib import Path

from titan import __version__
from titan.sdk import CallFailed, TitanClient, TitanJob, pipeline, task

ENDS_BETWEEN_WORKERS = ("early-command", "early-call")
HELD = (*ENDS_BETWEEN_WORKERS, "command", "call", "large", "async", "isolated", "pickled", "raises")
LARGE_BYTES = 3_000_000
SCRIPT = """
echo $TITAN_JOB_ID >> {folder}/starts
echo before
until [ -e {folder}/$TITAN_JOB_ID ]; do sleep 0.1; done
echo after
echo 42 > $TITAN_OUTPUT
touch {folder}/$TITAN_JOB_ID.ended
"""


def hold(folder: str, name: str) -> None:
    assert __version__ == "0.7.0", "the call must run in the release"
    print("before", flush=True)
    with Path(folder, "starts").open("a") as starts:
        print(name, file=starts)
    while not Path(folder, name).exists():
        time.sleep(0.1)
    print("after", flush=True)
    Path(folder, f"{name}.ended").touch()


@task
def echo(folder: str, name: str, value: object) -> object:
    hold(folder, name)
    return value


@task
def large(folder: str) -> bytes:
    hold(folder, "large")
    return bytes(LARGE_BYTES)


@task
async def in_loop(folder: str) -> int:
    await asyncio.to_thread(hold, folder, "async")
    return 3


@task(serializer="cloudpickle")
def third(folder: str) -> Fraction:
    hold(folder, "pickled")
    return Fraction(1, 3)


@task
def raises(folder: str) -> None:
    hold(folder, "raises")
    raise KeyError("k")


def main(folder: str) -> None:
    # A closure is stored as a pickle. The next worker loads it, and the results that it takes.
    scale = Fraction(6)

    @task(serializer="cloudpickle")
    def combine(numbers: list[int], data: bytes, share: Fraction) -> list[int]:
        return [*numbers, len(data), int(share * scale)]

    client, script = TitanClient(), SCRIPT.format(folder=folder)
    commands = [TitanJob(name, command=script) for name in ("early-command", "command")]
    processes = client.runs.submit("commands", commands)
    with pipeline("calls") as calls:
        numbers = [
            echo.options(id="early-call")(folder, "early-call", 1),
            echo.options(id="call")(folder, "call", 2),
            in_loop.options(id="async")(folder),
            echo.options(id="isolated", isolated=True)(folder, "isolated", 4),
        ]
        combined = combine(numbers, large(folder), third.options(id="pickled")(folder))
    run, failing = calls.submit(client), client.submit(raises, folder)
    report = {"combined": run.result(combined), "state": processes.wait()}
    report["outputs"] = [client.jobs.result(processes, one.id) for one in commands]
    try:
        failing.result()
    except CallFailed as error:
        report["raised"] = repr(error.exception)
    print(json.dumps(report))


if __name__ == "__main__":
    main(sys.argv[1])
