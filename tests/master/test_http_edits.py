"""Edits over HTTP change only what they name, and repeated ones act once."""

from __future__ import annotations

import json

import aiohttp

from tests.master.one_master import one_master
from tests.master.test_http import Client
from titan.api.schedules import SetSchedule
from titan.api.volumes import ScheduleSnapshots
from titan.fsm.state.volumes import Volume
from titan.master.http.api import Api
from titan.sdk import AsyncClient
from titan.spec.model import ScheduleSpec

PIPELINE = {
    "name": "p",
    "parameters": dict.fromkeys("abcd", "0"),
    "jobs": [{"id": "j", "command": "true"}],
}


async def test_edits_keep_the_rest_and_a_repeated_secret_is_set_once(tmp_path):
    async with (
        one_master(tmp_path / "m", insecure=True) as master,
        aiohttp.ClientSession() as session,
        AsyncClient(master.config.listen) as sdk,
    ):
        http = Client(session, master.config.http)

        async def ask(method, route, body=None, **headers):
            answer = await http.ask(method, f"/api/v1/{route}", data=body, **headers)
            assert answer.status == 200, answer
            return answer.body

        await ask("PUT", "pipelines/p", {"yaml": json.dumps(PIPELINE)})
        spec = ScheduleSpec(
            cron="@yearly", jitter_ms=1001, paused=True, parameters={"a": "1", "b": "1"}
        )
        await sdk._session.write(
            SetSchedule(name="s", spec=spec, pipeline="p", version=1, parameters={"c": "1"})
        )
        await ask("POST", "schedules/s/resume", {})
        await ask(
            "PATCH", "schedules/s", {"overlap": "skip", "parameters": {"d": "2"}, "unset": ["b"]}
        )
        now = await sdk.schedules.get("s")
        assert now.spec == ScheduleSpec(
            cron="@yearly", jitter_ms=1001, paused=True, overlap="skip", parameters={"a": "1"}
        )
        assert (now.version, now.parameters, now.is_paused) == (1, {"c": "1", "d": "2"}, False)
        await http.refused("PATCH", "/api/v1/schedules/s", 422, data={"cron": "never"})
        await http.refused("PATCH", "/api/v1/schedules/gone", 404, data={"cron": "@daily"})

        answers = [
            await ask("PUT", "secrets/KEY", {"value": value}, Idempotency_Key="k")
            for value in ("first value", "first value", "second value")
        ]
        assert [one["done"] for one in answers] == ["made", "made", "changed"]
        audited = (await ask("GET", "audit?consistent=true"))["items"]
        assert [one["action"] for one in audited].count("secret.set") == 2


async def test_an_edit_of_a_volumes_schedule_does_not_undo_a_simultaneous_one(
    tmp_path, monkeypatch
):
    write, route = Api.write, "/api/v1/volumes/db/schedule"

    async def overtaken(api, command, **how):
        api.state.volumes.setdefault("db", Volume(created_ms=1))
        await write(api, ScheduleSnapshots(name="db", cron="@weekly", stop=True), key=None)
        return await write(api, command, **how)

    async with (
        one_master(tmp_path / "m", insecure=True) as master,
        aiohttp.ClientSession() as session,
    ):
        http = Client(session, master.config.http)
        for _ in "without a schedule", "with one":
            with monkeypatch.context() as patch:
                patch.setattr(Api, "write", overtaken)
                answer = await http.ask("PATCH", route, data={"cron": "@daily"})
                assert (answer.status, "stale_base" in str(answer.body)) == (409, True)
        assert (await http.ask("PATCH", route, data={"cron": "@daily"})).status == 200
        (volume,) = (await http.ask("GET", "/api/v1/volumes")).body["items"]
        assert (volume["schedule"]["cron"], volume["schedule"]["stop"]) == ("@daily", True)
