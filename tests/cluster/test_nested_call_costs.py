"""What a task pays for the calls that it waits for, counted on a secure cluster with four slots."""

import json

import pytest

pytestmark = pytest.mark.cluster

PROGRAM = """
import json, os
from titan.sdk import current, task



@task(env={"KIND": "child"})  # It never takes the process of a parent.
def child(x):
    return current().job


def sockets():
    links = (f"/proc/self/fd/{one}" for one in os.listdir("/proc/self/fd"))
    return {os.readlink(one) for one in links if os.path.exists(one) and "socket" in os.readlink(one)}


@task
def parent(earlier):
    before = sockets()
    is_own = child.submit(0).result().startswith(current().job + ".")
    return [*earlier, {"is_own": is_own, "opened": len(sockets() - before)}]


@task(resources={"slots": 4}, env={"KIND": "wide"}, timeout=60, retries=0)
def wide():
    from titan.sdk.session import Session
    from titan.sdk.task import waiting

    reads, read = [], Session.read

    def counted(client, query, answer, **how):
        reads.extend(() if any(how.values()) else [type(query).__name__])
        return read(client, query, answer, **how)

    Session.read, waiting.LEND_AFTER_JOBS_S = counted, 3600
    child.submit(0).result()
    return reads


if __name__ == "__main__":
    print(json.dumps(%s.result()))
"""


async def result_of(secure, folder, expression):
    (folder / "main.py").write_text(PROGRAM % expression)
    code, out, err = await secure.titan("ann", "main.py", cwd=folder)
    assert code == 0, err
    return json.loads(out)


async def test_the_tasks_of_a_process_use_one_connection_each_as_itself(secure, tmp_path):
    seen = await result_of(secure, tmp_path, "parent.submit(" * 6 + "[]" + ")" * 6)
    assert [one["is_own"] for one in seen] == [True] * 6
    assert 0 in [one["opened"] for one in seen]  # A master closes it after a second without a call.


async def test_a_blocked_task_lends_its_slot_at_once_and_after_one_read(secure, tmp_path):
    assert await result_of(secure, tmp_path, "wide.submit()") == ["GetResults"]
