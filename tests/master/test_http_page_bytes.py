"""Pages and stream messages end at a size in bytes, and no row is lost."""

import json
from types import SimpleNamespace

import aiohttp
import pytest

from tests.fsm.driver import job
from tests.master.one_master import one_master
from titan.api.runs import SubmitRun
from titan.master.http import endpoint, outputs, stream
from titan.sdk import AsyncClient
from titan.spec.manifest import FileEntry, manifest_of


@pytest.fixture(autouse=True)
def one_row_at_a_time(monkeypatch):
    for module in (endpoint, stream):
        monkeypatch.setattr(module, "HTTP_PAGE_BYTES_MAX", 1)


async def pages(http, path, *, rows, cursor):
    found, position = [], ""
    while position is not None:
        async with http.get(f"/api/v1/{path}", params={cursor: position}) as reply:
            page = await reply.json()
        (row,), position = page[rows], page["next"]
        found.append(row["id"])
    return found


async def messages(http, query):
    found = []
    async with http.get(f"/api/v1/stream?{query}") as reply:
        while (line := await reply.content.readline()) not in (b"event: now\n", b""):
            if line.startswith(b"data: ["):
                (row,) = json.loads(line.removeprefix(b"data: "))
                found.append(row["id"])
    return found


async def test_graphs_events_and_streams(tmp_path):
    async with (
        one_master(tmp_path) as master,
        AsyncClient(masters=[master.config.listen]) as client,
        aiohttp.ClientSession(f"http://{master.config.http}") as http,
    ):
        await client.store.set("started", "1")
        async with http.get("/api/v1/events") as reply:
            since = (await reply.json())["items"][0]["index"]
        for run in ("r1", "r2"):
            await client._session.write(SubmitRun(run=run, name="p", jobs=tuple(map(job, "abc"))))
        async with http.get("/api/v1/runs/r1/graph") as reply:
            assert len((await reply.json())["jobs"]) == 3  # a released client gets a whole page
        assert await pages(http, "runs/r1/graph?bounded=true", rows="jobs", cursor="after") == list(
            "abc"
        )
        events = await pages(http, "events", rows="items", cursor="before")
        assert len(events) >= 3
        assert (await messages(http, "facts=true"))[: len(events)] == events[::-1]
        for query in ("runs=true", f"runs=true&since={since}"):
            assert sorted(await messages(http, query)) == ["r1", "r2"]


async def test_the_files_of_a_job(monkeypatch):
    manifest = manifest_of([FileEntry(name, "0" * 64, 1, 0o644) for name in "ab"])
    monkeypatch.setattr(outputs, "_manifest", lambda *_: manifest)
    for after, path, cursor in (("", "a", "a"), ("a", "b", None)):
        call = SimpleNamespace(query=outputs.FilesQuery(after=after))
        page = await outputs.list_files(None, call)
        assert ([one.path for one in page.items], page.next) == ([path], cursor)
