"""A worker gives the same results with and without its fast paths."""

from __future__ import annotations

import pytest

from tests.exec.running import bundle, log_text, result
from tests.exec.support import order, until
from tests.exec.test_functions import CODE, Caller
from titan.exec.launch.command_line import is_script
from titan.spec.model import JobSpec


@pytest.fixture(params=[True, False], ids=["on", "off"])
def is_on(request):
    if not request.param:
        request.getfixturevalue("without_fast_paths")
    return request.param


async def test_calls_share_a_process_only_on_the_fast_path(is_on, start, master):
    await start(slots=1)
    do = Caller(master, bundle(master, mod_py=CODE))
    assert await do.value("add", 2, 3) == 5
    (first, _), (second, _) = await do.value("count"), await do.value("count")
    assert (first == second) == is_on


def test_scripts_are_forked_only_on_the_fast_path(is_on):
    spec = JobSpec(id="a", file="a.py")
    assert is_script(spec, [b"python", b"a.py"], python="python") == is_on


async def test_jobs_stand_by_only_on_the_fast_path(is_on, start, master, tmp_path):
    running = await start(slots=1)
    gate = tmp_path / "gate"
    master.say(order(1))
    master.say(order(2, shell=b"echo up; until [ -e %b ]; do sleep 0.01; done" % bytes(gate)))
    master.say(order(3, shell=b"exit 3"))
    await until(lambda: log_text(running, 2))
    assert list(running.worker._standby._waiting) == [3] * is_on
    gate.touch()
    assert (await result(master, 3)).exit_code == 3
