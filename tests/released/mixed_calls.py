"""A script whose calls cross between the workers `OLD` and `NEW`. Either release can run it.

It takes a folder, and prints its results as JSON. `test_mixed_cluster.py` runs it as a
project of its own.
"""

# ruff: noqa: T201

import json
import sys
import time
from dataclasses import dataclass
from pathlib import Path

import titan
from titan.sdk import CallFailed, TitanClient, TitanJob, current, step, task

OTHER = {"OLD": "NEW", "NEW": "OLD"}


@dataclass
class Found:
    releases: list


def release():
    return sys.modules[titan.__name__].__version__


@task(concurrency=8)
def leaf():
    return Found([release()])


@task(worker_tags="OLD")
def branch():
    return Found([release(), *leaf.options(worker_tags="NEW").submit().result().releases])


@task(worker_tags="NEW")
def root():
    return Found([release(), *branch.submit().result().releases])


@task
def recurse(depth, tag):
    if not depth:
        return [release()]
    return [release(), *recurse.options(worker_tags=tag).submit(depth - 1, OTHER[tag]).result()]


@task
def detach(tag):
    return recurse.options(worker_tags=tag, detach=True).submit(0, tag).id


@task
def fail():
    raise KeyError("k")


@task
def catch(tag):
    try:
        return fail.options(worker_tags=tag).submit().result()
    except (KeyError, CallFailed) as error:
        return repr(getattr(error, "exception", error))


@task
def describe():
    return TitanJob("a", command="true").to_spec(), leaf


def note(ledger, what):
    with Path(ledger).open("a") as file:
        print(what, file=file)
    return Found([release()])


@task
def apply(ledger, other):
    return note(ledger, f"call {other.__name__}")


@task(detach=True)
def suspend(ledger):
    me = current()
    me.suspend_after(0)
    first = step("first", note, ledger, "first")
    called = apply.submit(ledger, leaf).result()
    step("waits", note, ledger, "waits")
    me.wait_signal("go")
    return first.releases + called.releases + step("second", note, ledger, "second").releases


def move_while_suspended(client, folder, tag):
    """Begin on one worker, and end on the new one, because the old one cannot read new records."""
    workers = {name: one.id for one in client.workers.list() for name in one.capabilities}
    ledger = folder / tag
    client.workers.cordon(workers[OTHER[tag]])
    future = suspend.submit(str(ledger))
    run = future.id.partition("/")[0]
    while not (ledger.exists() and "waits" in ledger.read_text() and is_suspended(client, run)):
        assert not future.done(), future.result()
        time.sleep(0.1)
    client.workers.cordon(workers["OLD"])
    client.workers.uncordon(workers["NEW"])
    client.runs.signal(run, "go")
    found = future.result()
    client.workers.uncordon(workers["OLD"])
    return [found, ledger.read_text().splitlines()]


def is_suspended(client, run):
    jobs = client.jobs.list(run)
    return any(job.state != "RUNNING" and job.history[-1].cause == "suspended" for job in jobs)


def main(folder):
    client, report = TitanClient(), {"nested": root.submit().result().releases}
    for tag, other in OTHER.items():
        spec, returned = describe.options(worker_tags=tag).submit().result()
        detached = detach.options(worker_tags=tag).submit(other).result()
        report[tag] = {
            "recursive": recurse.options(worker_tags=tag).submit(2, other).result(),
            "detached": client.future(detached).result(),
            "raised": catch.options(worker_tags=tag).submit(other).result(),
            "returned": [spec.id, returned.task_options],
            "suspended": move_while_suspended(client, folder, tag),
        }
    print(json.dumps(report))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
