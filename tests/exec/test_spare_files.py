"""A call writes its result over the file of its last input, unless anybody could notice."""

import asyncio
import os
from pathlib import Path

import msgspec
import numpy as np
import pytest

from tests.exec.running import bundle, result
from tests.exec.support import order, until
from tests.exec.test_functions import call
from tests.exec.test_large_values import put, put_out, values_on
from titan.calls.values import decode_result, serialize_result
from titan.spec.call_values import Ref
from titan.spec.model import BlobRef

FIRST = np.arange(400_000.0)
CODE = """
import os, socket, time
import numpy as np

KEPT = []

def bump(array, size):
    return np.resize(array, size) + 1

def reverse(array):
    return [array[200_000:], array[:200_000]]

def keep(array):
    KEPT.append(array)
    return array + 1

def kept():
    return KEPT[0]

def copy(array):
    return array.copy()

def fail(array):
    raise ValueError

def fork(array):
    if child := os.fork():
        os.waitpid(child, 0)
        return array + 1
    return array - 1

def wait(array, flag):
    open(flag, "w").close()
    while os.path.exists(flag):
        time.sleep(0.01)
    return array + 1

def pid():
    return os.getpid()

def interrupt(array):
    def as_by_a_signal_handler(*_):
        del socket.socket.recv
        raise TimeoutError

    socket.socket.recv = as_by_a_signal_handler
    return array + 1
"""


class Calls:
    def __init__(self, master, running):
        self.master, self.running, self.attempt = master, running, 0
        self.bundle = bundle(master, mod_py=CODE)
        self.first = put(master, bytes(serialize_result(FIRST)))

    async def run(self, name, blob=None, *args, is_last=True):
        self.attempt += 1
        if blob is None:
            given = order(self.attempt, call=call(name), bundle=self.bundle)
        else:
            one = call(name, Ref(0), *args, inputs=("a",))
            given = order(
                self.attempt, call=one, bundle=self.bundle, results=(b"",), large_results={0: blob}
            )
            given = msgspec.structs.replace(given, last_inputs=(blob.digest,) * is_last)
        self.master.say(given)
        return await result(self.master, self.attempt)

    async def value(self, *args, **options):
        return put_out(self.master, await self.run(*args, **options))

    def file(self, digest):
        return Path(self.running.data, "files", digest)


@pytest.fixture
async def calls(master, start):
    return Calls(master, await start(slots=1))


async def test_a_chain_of_calls_uses_one_file(calls):
    ended, expected = await calls.run("bump", calls.first, len(FIRST)), FIRST + 1
    held = os.open(calls.file(ended.artifacts.output), os.O_PATH)  # so its number is not reused
    for size, is_reused in (400_000, True), (900_001, True), (500_000, True), (100_000, False):
        blob = BlobRef(ended.artifacts.output, ended.artifacts.output_size)
        ended, expected = await calls.run("bump", blob, size), np.resize(expected, size) + 1
        assert calls.master.blobs[ended.artifacts.output] == bytes(serialize_result(expected))
        assert (
            os.path.samestat(os.fstat(held), calls.file(ended.artifacts.output).stat()) is is_reused
        )
        assert not calls.file(blob.digest).exists()
    os.close(held)


async def test_an_input_that_is_still_mapped_is_not_overwritten(calls):
    halves = await calls.value("reverse", calls.first)
    assert np.array_equal(np.concatenate(halves[::-1]), FIRST)
    assert np.array_equal(await calls.value("keep", calls.first), FIRST + 1)
    assert np.array_equal(await calls.value("kept"), FIRST)


async def test_an_input_that_is_needed_again_stays_in_the_cache(calls):
    await calls.value("bump", calls.first, len(FIRST), is_last=False)
    fetches = len(calls.master.fetches)
    assert (await calls.run("fail", calls.first)).exit_code == 1
    assert np.array_equal(await calls.value("copy", calls.first), FIRST)  # under the same digest
    assert np.array_equal(await calls.value("bump", calls.first, len(FIRST)), FIRST + 1)
    assert len(calls.master.fetches) == fetches
    assert np.array_equal(await calls.value("bump", calls.first, len(FIRST)), FIRST + 1)
    assert len(calls.master.fetches) == fetches + 1


async def test_a_fork_that_returns_has_no_part_in_the_result(calls):
    assert np.array_equal(await calls.value("fork", calls.first), FIRST + 1)


async def test_a_call_that_is_interrupted_while_it_asks_leaves_nothing_to_the_next(calls):
    pid = (await calls.run("pid")).output
    assert (await calls.run("interrupt", calls.first)).detail == "TimeoutError"
    assert not values_on(calls.running)
    assert decode_result((await calls.run("bump", calls.first, 1)).output).tolist() == [1]
    assert (await calls.run("pid")).output == pid
    assert np.array_equal(await calls.value("bump", calls.first, len(FIRST)), FIRST + 1)


async def test_a_call_that_outlives_its_worker_writes_a_new_file(calls, start, tmp_path):
    flag = tmp_path / "flag"
    value = asyncio.create_task(calls.value("wait", calls.first, str(flag)))
    await until(flag.exists)
    await calls.running.hand_over()
    await start(slots=1)
    flag.unlink()
    assert np.array_equal(await value, FIRST + 1)
