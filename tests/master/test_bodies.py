"""Large HTTP bodies: their outline, the memory that they share, and when they are released."""

import asyncio
import json
import random
import tracemalloc
from types import SimpleNamespace

import aiohttp
import msgspec
import pytest

from tests.master.one_master import one_master
from titan import limits
from titan.api.pipelines import SavePipeline
from titan.common.polling import Poll
from titan.errors import InvalidSpec, LimitExceeded, Unavailable
from titan.master.http import bodies
from titan.master.http.task_schemas import checked_arguments
from titan.master.process.slices import in_turns
from titan.sdk import AsyncClient
from titan.spec.model import Call, Input, JobSpec
from titan.spec.task_signature import TaskSignature


def drawn(rng, depth=0):
    """A JSON value whose strings look like JSON's own syntax."""
    text = "".join(rng.choices('[]{},:"\\\\é ', k=rng.randrange(6)))
    items = [drawn(rng, depth + 1) for _ in range(rng.randrange(4 - depth))]
    return rng.choice([text, 1.5, None, items, {f"{text}{n}": it for n, it in enumerate(items)}])


def count_of(value):
    items = [*value, *value.values()] if isinstance(value, dict) else value
    return max(1, len(items)) + sum(map(count_of, items)) if isinstance(items, list) else 0


@pytest.mark.parametrize("slice_bytes", [1, 2, 7, 1000])
async def test_an_outline_does_not_depend_on_where_slices_end(monkeypatch, slice_bytes):
    monkeypatch.setattr(bodies, "_SLICE_BYTES", slice_bytes)
    monkeypatch.setattr(bodies, "_ALWAYS_CHECKED_BYTES", 8)
    monkeypatch.setattr(limits, "CHECKED_BYTES_MAX", 30)
    rng, cuts = random.Random(slice_bytes), 0
    for _ in range(200):
        values = [drawn(rng) for _ in range(rng.randrange(4))]
        items = [it for part in bodies.items_in(json.dumps(values).encode()) for it in part]
        assert list(map(json.loads, items)) == values

        body = {
            "labels": {},
            "parameters": {f'"{n}:': it for n, it in enumerate(values)},
            "run": "",
        }
        text = json.dumps(body, indent=rng.choice([None, 1]), ensure_ascii=False).encode()
        rest, cut = await in_turns(bodies.cut_arguments(memoryview(text)))
        found, cuts = json.loads(rest), cuts + len(cut)
        found["parameters"] |= {json.loads(key): json.loads(bytes(it)) for key, it in cut.items()}
        assert found == body

        await in_turns(bodies.check_values(text, values_max=count_of(body)))
        with pytest.raises(LimitExceeded):
            await in_turns(bodies.check_values(text, values_max=count_of(body) - 1))
    assert cuts > 50


def test_a_large_argument_is_stored_as_it_came_if_it_has_the_right_json_type():
    schema = {"anyOf": [{"type": "array", "minItems": 1}, {"type": "null"}]}
    signature = TaskSignature(structured={"rows": schema}, checked={"rows": False})
    inputs = {"rows": Input(), "text": Input()}
    version = SimpleNamespace(signature=msgspec.json.encode(signature), inputs=inputs)
    text = f"[{'1.0, ' * 20_000}2]"
    blob = checked_arguments(version, {"rows": msgspec.Raw(text)})
    assert msgspec.msgpack.decode(blob.rewind().read()) == {"rows": text}
    for name, value in {"rows": "{}", "text": "[]", "other": "[]"}.items():
        with pytest.raises(InvalidSpec):
            checked_arguments(version, {name: msgspec.Raw(value)})


def upload_of(size):
    left = [b"x" * bodies.SMALL_BYTES] * (size // bodies.SMALL_BYTES)

    async def read(_most):
        await asyncio.sleep(0)
        return left.pop() if left else b""

    content = SimpleNamespace(read=read, feed_eof=lambda: None)
    return SimpleNamespace(content=content, protocol=SimpleNamespace(close=lambda: None))


async def test_uploads_take_turns_once_the_room_is_full(monkeypatch):
    monkeypatch.setattr(limits, "HTTP_BODIES_BYTES_MAX", limits.MIB)
    room, held, size, callers = bodies.Bodies(), [], 2 * limits.MIB, 20

    async def upload():
        async with room.read(upload_of(size), bytes_max=size) as body:
            held.append(room.held_bytes)
            assert len(body) == size

    await asyncio.gather(*(upload() for _ in range(callers)))
    beginnings = 2 * bodies.SMALL_BYTES * callers
    assert max(held) <= limits.MIB + limits.HTTP_BODIES_BEYOND_MAX * size + beginnings
    assert room.held_bytes == 0


async def test_without_room_a_small_body_passes_and_a_large_one_is_told_to_retry(monkeypatch):
    for name, value in {"BODIES_BYTES_MAX": 0, "BODIES_BEYOND_MAX": 0, "BODY_S": 1}.items():
        monkeypatch.setattr(limits, f"HTTP_{name}", value)
    room = bodies.Bodies()
    async with room.read(upload_of(bodies.SMALL_BYTES), bytes_max=limits.MIB):
        with pytest.raises(Unavailable):
            async with room.read(upload_of(limits.MIB), bytes_max=limits.MIB):
                pass
    assert room.held_bytes == 0


async def test_a_waiting_caller_holds_no_body(tmp_path):
    job = JobSpec(id="f", call=Call("m", "f", takes_parameters=True))
    (file := tmp_path / "body").write_text(
        json.dumps({"parameters": {"data": "A" * 8 * limits.MIB}})
    )
    async with (
        one_master(tmp_path / "m") as master,
        AsyncClient(master.config.listen) as sdk,
        aiohttp.ClientSession(headers={"X-Titan-Request": "1"}) as session,
    ):

        async def call():
            url = f"http://{master.config.http}/api/v1/pipelines/f/runs?wait=600"
            with file.open("rb") as data:
                async with session.post(url, data=data) as answer:
                    return answer.status

        await sdk._session.write(SavePipeline(name="f", jobs=(job,), inputs={"data": Input()}))
        tracemalloc.start()
        try:
            callers = [asyncio.create_task(call()) for _ in range(3)]
            async with asyncio.timeout(60):
                while len(await sdk.runs.list()) < 3:
                    await asyncio.sleep(0.05)
            assert await Poll(0.05, timeout_s=10).until(
                lambda: tracemalloc.get_traced_memory()[0] < 7 * limits.MIB
            )
        finally:
            tracemalloc.stop()
            for run in await sdk.runs.list():
                await sdk.runs.cancel(run.id)
        assert await asyncio.gather(*callers) == [409] * 3
