"""`batch`, through the public API. `setup` lasts until the calls are on the worker, so they must meet."""

import pytest

from tests.contract.programs import PYPROJECT, run_main
from titan.errors import UserError
from titan.sdk import pipeline, task

MAIN = """
import asyncio, json, os, time
from titan.sdk import TitanClient, current, step, task

def load():
    me = current()
    def running():
        return sum(job.state == "RUNNING" for job in me.client.jobs.list(me.run))
    while me.number == 1 and running() < int(os.environ["CALLS"]):
        time.sleep(0.05)

def meeting(calls, **options):
    return task(setup=load, env={"CALLS": calls}, **options)

def outcome(future):
    return repr(error) if (error := future.exception()) else future.result()
"""
EMBED = """
@meeting(8, batch=4, retries=1, retry_backoff=0, cache="1h")
def embed(items: list[list[str]], scale: float = 1) -> list[str]:
    for one in items:
        one.append("!")
    if ["bad", "!"] in items:
        raise KeyError("bad")
    return [f"{''.join(one)} {scale} {len(items)}" for one in items]

if __name__ == "__main__":
    client = TitanClient()
    first = [embed.submit([text]) for text in ("a", "bad", "b", "c")]
    first += [embed.submit([text], scale) for text, scale in zip("defg", (2, 2.0, 2, 2.0))]
    results = list(map(outcome, first))
    again = embed.submit(["c"])
    results.append(again.result())
    attempts = [len(client.jobs.get(one.run_id, one.job_id).history) for one in (*first, again)]
    print(json.dumps([results, attempts]))
"""
OTHERS = """
@task(batch=4)
async def filtered(numbers):
    await asyncio.sleep(0)
    return [n for n in numbers if n]

@task(batch=4)
def by_key(keys):
    return dict.fromkeys(keys, 1)

@task(batch=4)
def stepping(numbers):
    return step("all", list, numbers)

@meeting(3, batch=4)
def crashing(numbers):
    return os._exit(7) if 0 in numbers else numbers

if __name__ == "__main__":
    futures = [*crashing.map(range(3))]
    crashed = list(map(outcome, futures))
    alone = [outcome(filtered.submit(n)) for n in range(3)]
    futures = [by_key.submit("k"), stepping.submit(1)]
    print(json.dumps([*crashed, *alone, *map(outcome, futures), asyncio.run(filtered(5))]))
"""
SHAPES = """
@meeting(20, batch=20)
def classify(items, shape):
    return {
        "tuple": (items, items),
        "square tuple": (items, items, items, items),
        "list": [items, items],
        "one column": [items],
        "filtered": [one for one in items if one],
    }[shape]

if __name__ == "__main__":
    shapes = ("tuple", "square tuple", "list", "one column", "filtered")
    calls = {shape: [classify.submit(n, shape) for n in range(4)] for shape in shapes}
    print(json.dumps({shape: list(map(outcome, calls[shape])) for shape in shapes}))
"""


async def test_each_call_has_its_own_result_retries_and_cache_entry(shared, tmp_path):
    outcome = await run_main(shared, tmp_path, {**PYPROJECT, "main.py": MAIN + EMBED})
    results, attempts = outcome.value
    a, bad, b, c, *scaled, cached = results
    assert (bad, scaled, cached) == (
        "KeyError('bad')",
        ["d! 2 2", "e! 2.0 2", "f! 2 2", "g! 2.0 2"],
        c,
    )
    # The order of arrival decides which one shares a half with the bad item, and then runs alone.
    assert [one[:-2] for one in (a, b, c)] == ["a! 1", "b! 1", "c! 1"]
    assert sorted(one[-2:] for one in (a, b, c)) == [" 1", " 2", " 2"]
    assert attempts == [1, 2, 1, 1, 1, 1, 1, 1, 0]


async def test_a_crash_or_a_wrong_result_fails_only_its_item(shared, tmp_path):
    outcome = await run_main(shared, tmp_path, {**PYPROJECT, "main.py": MAIN + OTHERS})
    crash, one, two, dropped, *kept, keys, steps, local = outcome.value
    assert (one, two, kept, local) == (1, 2, [1, 2], 5)
    assert "exit code 7" in crash
    assert "returned 0 results for a batch of 1" in dropped
    assert "must return a list or an array, not dict" in keys
    assert "belongs to none of the calls" in steps


async def test_a_batch_with_the_wrong_shape_fails_as_a_whole(shared, tmp_path):
    outcome = await run_main(shared, tmp_path, {**PYPROJECT, "main.py": MAIN + SHAPES})
    counted = "ValueError('classify returned {} results for a batch of 4')".format
    assert outcome.value == {
        "tuple": [counted(2)] * 4,
        "square tuple": ["TypeError('classify must return a list or an array, not tuple')"] * 4,
        "list": [counted(2)] * 4,
        "one column": [counted(1)] * 4,
        "filtered": [counted(3)] * 4,
    }


def listed(items):
    return items


def generator(items):
    yield from items


@pytest.mark.parametrize(
    ("function", "options"),
    [
        (listed, {"batch": 1001}),
        (listed, {"batch": "2"}),
        (listed, {"batch": 2, "isolated": True}),
        (generator, {"batch": 2}),
        (lambda *items: items, {"batch": 2}),
    ],
)
def test_what_cannot_be_batched_is_refused(function, options):
    with pytest.raises(UserError, match="batch"), pipeline("refused"):
        task(**options)(function)(1)
