"""People are told by real masters: over HTTP, also when the leader dies while it tells them."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from tests.cluster.cluster import Cluster, kill, titan
from tests.cluster.receiver import Receiver, receiving
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]
FILE = """
notify: {waiting: ops, late: {after: 100 ms, channel: ops}}
jobs: [{id: ok, type: gate}, {id: a, command: 'true', requirement: MOON}]
"""


async def told(cluster: Cluster, hook: Receiver, *titles: str) -> None:
    async def look() -> list[str]:
        return [one["title"] for one in hook.got]

    await cluster.wait_until(look, lambda got: set(titles) <= set(got), timeout_s=30)


async def test_people_hear_of_each_thing_once_though_the_leader_dies_as_it_tells_them(
    cluster: Cluster, tmp_path: Path
) -> None:
    client, at = cluster.client, ("--masters", ",".join(cluster.addresses))
    async with receiving() as hook:
        await client.secrets.set("HOOK", "hook/T0p")
        address = hook.url.replace("hook", "${{ secrets.HOOK }}")
        code, _, said = await titan("channels", "set", "ops", address, "--on", "failed", *at)
        assert code == 0, said
        code, printed, said = await titan("channels", "test", "ops", *at)
        assert (code, printed) == (0, "delivered to ops: 200 OK\n"), said

        dead = await _leader_dies_as_it_tells(cluster, hook)
        seen = json.loads((await titan("channels", "list", "--json", *at))[1])
        assert [(one["name"], one["waiting"], one["problem"]) for one in seen] == [("ops", 0, "")]
        assert "T0p" not in json.dumps(seen)

        busy = [web.Response(status=503), web.Response(status=503)]

        async def later() -> web.Response:
            return busy.pop() if busy else web.Response()

        hook.got, hook.answer = [], later
        await client.channels.set("ops", on={"no-worker": 0, "master-down": 0})
        await told(cluster, hook, f"Master {dead.address} is down")
        assert hook.got[0]["what"] == dead.address
        dead.start()
        await told(cluster, hook, f"Master {dead.address} is back")
        assert hook.got[0] == hook.got[1] == hook.got[2]  # the receiver was busy

        (tmp_path / "etl.yaml").write_text(FILE)
        run = await client.runs.submit_yaml(tmp_path / "etl.yaml")
        begun = ("etl is late", "etl is waiting for approval at ok")
        await told(cluster, hook, *begun, "Jobs are waiting for a matching worker")
        await client.runs.cancel(run.id)
        over = ("Alert closed, no recovery seen: etl is late", "etl is no longer waiting at ok")
        await told(cluster, hook, *over, "Jobs are no longer waiting for a matching worker")
        ids = [one["id"] for one in hook.got[2:]]
        assert len(ids) == len(set(ids)) == 8


async def _leader_dies_as_it_tells(cluster: Cluster, hook: Receiver) -> Any:
    """It has sent the message, and cannot say so any more."""
    client, killed = cluster.client, []

    async def dies() -> web.Response:
        hook.answer = hook.welcome
        killed.append(kill(await cluster.leader()))
        return web.Response()

    hook.answer = dies
    run = await client.runs.submit("etl", [TitanJob("load", command="exit 3", retries=0)])
    await cluster.wait_until(
        client.channels.messages,
        lambda notices: notices[0].run == run.id and notices[0].settled_ms,
        timeout_s=30,
    )
    first, again = hook.got[1:]
    assert first == again
    assert hook.keys[1] == hook.keys[2] == first["id"] != hook.keys[0]
    assert (first["kind"], first["name"], first["job"]) == ("failed", "etl", "load")
    assert first["next"] == f"titan logs {run.id} load"
    return killed[0]
