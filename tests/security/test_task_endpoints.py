"""Deployed tasks over HTTP, with TLS and tokens that may only call them."""

from __future__ import annotations

import json
import re
import ssl
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.cluster.secure import SecureCluster

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]

TASKS = """
import dataclasses, datetime, os, time
from titan.sdk import task

@dataclasses.dataclass
class Box:
    sides: list[int]

    def __post_init__(self):
        if not self.sides:
            raise ValueError("it has no sides")

@task
def double(n):
    return 2 * n

@task
def shop(what: str, box: Box | None = None, n: int = 1):
    if what == "nested":
        return double.submit(n).result()
    return {"pid": os.getpid(), "box": box, "none": None, "object": object(),
            "text": "1" * n, "day": datetime.date(2026, 1, 2)}[what]

@task(retries=1, retry_backoff=0)
def words(gate: str):
    yield "a\\n"
    while not os.path.exists(gate):
        time.sleep(0.05)
    assert os.environ["TITAN_ATTEMPT_NUMBER"] == "2"
    yield "b"
"""
MODELS = """
from collections.abc import Iterator
from pydantic import BaseModel, Field
from titan.sdk import current, task

class Public(BaseModel):
    name: str = Field(serialization_alias="userName")
    pin: str = Field(exclude=True)

class Stored(Public):
    hash: str

@task(cache="1h")
def accounts(n: int = 1) -> list[Public]:
    return [Stored(name=f"user {i}", pin="PIN", hash="HASH") for i in range(n)]

@task
def each(gate: str) -> Iterator[Public]:
    import os, time
    yield Stored(name="a", pin="PIN", hash="HASH")
    while not os.path.exists(gate):
        time.sleep(0.05)
    yield {"name": "b", "pin": "PIN", "hash": "HASH"}

@task
def unchecked() -> list[Public]:
    current().set_output([{"name": "a", "hash": "HASH"}])
"""
EVENTS = {"Accept": "text/event-stream"}


class Caller:
    def __init__(self, secure: SecureCluster, http: aiohttp.ClientSession) -> None:
        self.secure, self.http = secure, http

    async def use_token(self, task: str) -> None:
        async with self.secure.client("admin", namespace="default") as admin:
            token = await admin.tokens.create("ann", may=[f"call:{task}"])
        self.http.headers["Authorization"] = f"Bearer {token}"

    async def ask(self, path: str, body: Any = None, **how: Any) -> tuple[int, Any]:
        method, query = "GET" if body is None else "POST", {"namespace": "red"}
        async with self.http.request(method, path, json=body, params=query, **how) as answer:
            return answer.status, await answer.json()

    async def shop(self, key: str = "", **arguments: Any) -> tuple[int, Any]:
        body, headers = {"parameters": arguments}, {"Idempotency-Key": key}
        return await self.ask("/api/v1/pipelines/shop/runs?wait=90", body, headers=headers)


@pytest.fixture
async def caller(secure: SecureCluster) -> AsyncIterator[Caller]:
    if not (project := secure.folder / "project").exists():
        project.mkdir()
        (project / "pyproject.toml").write_text("[tool.titan]\n")
        (project / "tasks.py").write_text(TASKS)
        for name in ("shop", "words"):
            code, _, err = await secure.titan("ann", "deploy", f"tasks.py:{name}", cwd=project)
            assert code == 0, err
    trust = ssl.create_default_context(
        cafile=Path(secure.env("ann")["TITAN_CREDENTIALS"], "roots.pem")
    )
    async with aiohttp.ClientSession(
        f"https://{secure.http}",
        connector=aiohttp.TCPConnector(ssl=trust),
        headers={"X-Titan-Request": "1"},
    ) as http:
        made = Caller(secure, http)
        await made.use_token("shop")
        yield made


async def test_results_are_json_and_calls_share_a_process(caller: Caller) -> None:
    assert len({(await caller.shop(what="pid", n=n))[1]["result"] for n in range(3)}) == 1
    box, n = {"sides": [1, 2]}, 100_000
    results = {"box": box, "none": None, "text": "1" * n, "day": "2026-01-02", "nested": 2 * n}
    for what, result in results.items():
        status, body = await caller.shop(what=what, box=box, n=n)
        assert (status, body.get("result", body)) == (200, result)
    async with caller.secure.client("ann") as client:
        assert "shop" in [one.name for one in await client.tasks.list()]


async def test_wrong_arguments_and_failures_are_no_success(caller: Caller) -> None:
    for wrong in ({"what": None}, {"what": {}}, {"n": "1"}, {"n": 1.5}, {"n": None}, {"m": 1}):
        assert (await caller.shop(**{"what": "none", **wrong}))[0] == 422, wrong
    for what, reason in {"object": "no_json", "other": "call_failed"}.items():
        status, body = await caller.shop(what=what)
        assert (status, body["reason"]) == (409, reason)


async def test_a_key_names_one_call(caller: Caller) -> None:
    first, again = (
        await caller.shop("k", what="text", n=1),
        await caller.shop("k", n=1, what="text"),
    )
    assert first[1]["run"] == again[1]["run"]
    assert (await caller.shop("k", what="text", n=2))[1]["code"] == "idempotency_key_reused"


async def test_a_token_reaches_only_its_task_and_its_calls(caller: Caller) -> None:
    body = {"parameters": {"what": "none"}}
    for path, sent in (
        ("/api/v1/runs", None),
        ("/metrics", None),
        ("/api/v1/pipelines/words/openapi.json", None),
        ("/api/v1/pipelines/words/runs?wait=0", {"parameters": {"gate": "/"}}),
        ("/api/v1/pipelines/shop/runs", body),
        ("/api/v1/pipelines/shop/runs?wait=0", {**body, "version": 1}),
    ):
        assert (await caller.ask(path, sent))[0] == 403, path
    _, described = await caller.ask("/api/v1/pipelines/shop/openapi.json")
    assert described["components"]["schemas"]["Box"]["required"] == ["sides"]
    url = (await caller.shop(what="none"))[1]["url"].partition("?")[0]
    assert (await caller.ask(url))[0] == 200
    await caller.use_token("shop")
    assert (await caller.ask(url))[0] == 404


async def test_a_token_cancels_its_own_large_call_and_no_other(caller: Caller) -> None:
    async def start() -> tuple[str, str]:
        await caller.use_token("words")
        body = {"parameters": {"gate": "/missing" + "/." * 40_000}}
        _, started = await caller.ask("/api/v1/pipelines/words/runs?wait=0", body)
        return started["run"], started["url"]

    (first, foreign), (_, own) = await start(), await start()
    async with caller.http.delete(foreign) as answer:
        assert answer.status == 404
    for _ in range(2):
        async with caller.http.delete(own) as answer:
            assert (await answer.json())["state"] == "CANCELLED"
    async with caller.secure.client("ann") as client:
        assert (await client.runs.get(first)).state != "CANCELLED"
        await client.runs.cancel(first)


async def test_a_slow_generator_has_a_url_and_streams_through_a_retry(
    caller: Caller, tmp_path: Path
) -> None:
    await caller.use_token("words")
    body = {"parameters": {"gate": str(tmp_path / "gate")}}
    status, pending = await caller.ask("/api/v1/pipelines/words/runs?wait=0.1", body)
    assert status == 202

    async def read(headers: dict[str, str]) -> list[dict[str, str]]:
        events = []
        async with caller.http.get(pending["url"] + "&wait=90", headers=headers) as answer:
            while text := (await answer.content.readuntil(b"\n\n")).decode().strip():
                if not text.startswith(":"):
                    events.append(dict(line.split(": ", 1) for line in text.splitlines()))
                    (tmp_path / "gate").touch()
        return events

    *events, end = await read(EVENTS)
    seen = [(one["event"], json.loads(one["data"])) for one in events]
    assert seen == [("item", "a\n"), ("reset", None), ("item", "a\n"), ("item", "b")]
    assert end["event"] == "end"
    assert (await read({**EVENTS, "Last-Event-ID": events[2]["id"]}))[:-1] == events[3:]


async def deploy_model(caller: Caller, name: str) -> None:
    (project := caller.secure.folder / "models").mkdir(exist_ok=True)
    (project / "pyproject.toml").write_text("[tool.titan]\n")
    (project / "models.py").write_text(MODELS)
    code, _, err = await caller.secure.titan("ann", "deploy", f"models.py:{name}", cwd=project)
    assert code == 0, err
    await caller.use_token(name)


async def test_a_caller_gets_the_declared_models_own_json_also_from_the_cache(
    caller: Caller, extra: Any
) -> None:
    extra("pydantic")
    await deploy_model(caller, "accounts")
    async with caller.secure.client("ann") as client:
        run = await client.pipelines.run("accounts")  # caches a result without an answer
        assert await run.wait(90) == "COMPLETED"
        attempts = []
        for n in (1, 1, 5000):
            path = "/api/v1/pipelines/accounts/runs?wait=90"
            _, body = await caller.ask(path, {"parameters": {"n": n}})
            assert body.get("result", body) == [{"userName": f"user {i}"} for i in range(n)]
            stored = await client.jobs.output(body["run"], "accounts")
            assert stored[n - 1] == {"name": f"user {n - 1}", "pin": "PIN", "hash": "HASH"}
            attempts.append(len((await client.jobs.get(body["run"], "accounts")).history))
    assert attempts == [1, 0, 1]
    _, described = await caller.ask("/api/v1/pipelines/accounts/openapi.json")
    assert list(described["components"]["schemas"]["Public"]["properties"]) == ["userName"]


async def test_streamed_items_are_the_declared_models_own_json(
    caller: Caller, extra: Any, tmp_path: Path
) -> None:
    extra("pydantic")
    await deploy_model(caller, "each")
    body, items = {"parameters": {"gate": str(tmp_path / "gate")}}, []
    path = "/api/v1/pipelines/each/runs?wait=90&namespace=red"
    async with caller.http.post(path, json=body, headers=EVENTS) as answer:
        while text := (await answer.content.readuntil(b"\n\n")).decode():
            if text.startswith("event: item"):
                items.append(json.loads(text.partition("data: ")[2]))
                (tmp_path / "gate").touch()
    assert items == [{"userName": "a"}, {"userName": "b"}]
    assert (await caller.ask(answer.headers["Location"].partition("?")[0]))[1]["result"] == items


async def test_dictionaries_that_no_worker_has_narrowed_to_their_model_are_withheld(
    caller: Caller, extra: Any
) -> None:
    extra("pydantic")
    await deploy_model(caller, "unchecked")
    status, body = await caller.ask("/api/v1/pipelines/unchecked/runs?wait=90", {})
    assert (status, body["reason"]) == (409, "no_json")


async def test_only_those_who_can_view_the_run_get_the_text_of_its_error(caller: Caller) -> None:
    status, body = await caller.shop(what="marker")
    run = re.search(r"call (\S+) is FAILED", str(body))[1]
    path = f"/api/v1/pipelines/shop/runs/{run}"
    async with caller.http.get(f"{path}?namespace=red", headers=EVENTS) as answer:
        event = await answer.text()
    assert (status, body["reason"]) == (409, "call_failed")
    for text in (str(body), event):
        assert f"call {run} is FAILED: KeyError" in text
        assert "marker" not in text
    async with caller.secure.client("admin", namespace="default") as admin:
        token = await admin.tokens.create("ann")
    caller.http.headers["Authorization"] = f"Bearer {token}"
    assert "marker" in str((await caller.ask(path))[1])


async def test_a_wrong_argument_names_its_type(caller: Caller) -> None:
    _, body = await caller.shop(what="none", box={"sides": []})
    run = re.search(r"call (\S+) is FAILED", str(body))[1]
    async with caller.secure.client("ann") as client:
        assert "must be JSON of type Box" in (await client.jobs.get(run, "shop")).reason
