"""A parameter in the body of a route without one is refused, not ignored."""

import asyncio

import aiohttp
import pytest

from titan.master.http.guard import CHANGE_HEADER
from titan.sdk import TitanJob

pytestmark = pytest.mark.cluster


async def test_a_delete_does_not_ignore_the_namespace_or_version_in_its_body(shared):
    await shared.client.store.set("k", "1")
    await shared.wait_http()
    base, here = f"http://{shared.masters[0].http}/api/v1", {"namespace": shared.client.namespace}
    async with aiohttp.ClientSession(headers={CHANGE_HEADER: "1"}) as http, asyncio.timeout(60):

        async def delete(path, body):
            async with http.delete(f"{base}/{path}", params=here, json=body) as answer:
                return answer.status

        assert await delete("store/k", {"namespace": "qa"}) == 400
        assert [await delete("store/k", {"expected": one}) for one in ("2", "")] == [400, 400]
        assert await delete("store/k", {"member": "a"}) == 400
        assert await delete("store/k", {"expected": "2", "pad": "x" * 100_000}) == 400
        assert await delete("pipelines/p", {"version": 1}) == 400
        assert await shared.client.store.get("k") == "1"
        assert await delete("store/k", {}) == 200


@pytest.fixture
async def send(shared):
    await shared.wait_http()
    base, here = f"http://{shared.masters[0].http}/api/v1", {"namespace": shared.client.namespace}
    async with aiohttp.ClientSession(headers={CHANGE_HEADER: "1"}) as http:

        async def send(path, **body):
            async with http.post(f"{base}/{path}", params=here, **body) as answer:
                return answer.status

        yield send


async def test_a_reason_is_recorded_and_other_arguments_are_refused(shared, send):
    client, jobs = shared.client, [TitanJob("a", command="true", delay="1h")]
    await client.pipelines.set("p", jobs)
    await client.schedules.set("p", "0 0 1 1 *")
    run = await client.pipelines.run("p")
    for path, body in (
        (f"runs/{run}/cancel", {"job": "a"}),
        (f"runs/{run}/pause", {"dry_run": True}),
        (f"runs/{run}/cancel", {"clean_up": "yes"}),
        (f"runs/{run}/cancel", {"if_state": "PENDING"}),
        ("schedules/p/pause", {"until": "2h"}),
        ("schedules/p/run", {"parameters": {"k": 1}}),
        ("cluster/resume", {"pipeline": "p"}),
    ):
        assert await send(path, json=body) == 400, (path, body)
    assert [one.over for one in await client.runs.list()] == [False]

    await client.runs.pause(run)
    await client.runs.pause(pipeline="p")
    paths = ["schedules/p/pause", "schedules/p/resume", "pipelines/p/resume"]
    paths += [f"runs/{run}/{end}" for end in ("resume", "jobs/a/cancel", "jobs/a/retry", "cancel")]
    for path in paths:
        assert await send(path, json={"reason": path}) == 200
    assert [one.detail for one in await client.audit(len(paths))] == paths[::-1]

    for unknown in ({"data": "x=1"}, {"json": {"sender": 1}}, {"json": {"reason": {"code": 7}}}):
        assert await send("schedules/p/pause", **unknown) == 400
    assert await send("schedules/p/pause") == 200


async def test_stopping_services_takes_their_names(send):
    assert await send("services/stop", json={}) == 400
    assert await send("services/stop", json={"names": []}) == 400
    assert await send("services/stop", json={"names": ["typo"]}) == 404
