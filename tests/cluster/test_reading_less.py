"""Commands read the part of a log that they show, and pack a project once."""

from __future__ import annotations

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.cli.test_repository import GOOD, new_repo, packed  # noqa: F401  a fixture
from tests.cluster.cluster import titan
from titan.cli.monitor.logs import _print_all
from titan.cli.saved import sync
from titan.cli.saved.git_checkout import check_out
from titan.cli.saved.repository import Repository
from titan.mcp.answers import part_of
from titan.sdk import TitanJob
from titan.sdk.logs import Logs, lines_of

pytestmark = pytest.mark.cluster


@pytest.fixture
def received(monkeypatch):
    sizes, read = [], Logs.of_attempt

    async def counted(*args, **how):
        async for piece in read(*args, **how):
            sizes.append(len(piece))
            yield piece

    monkeypatch.setattr(Logs, "of_attempt", counted)
    return sizes


async def test_the_tail_of_a_log_travels_without_the_rest(shared, received):
    jobs = shared.client.jobs
    run = await shared.client.runs.submit_job(TitanJob("a", command="seq 300000; sleep 600"))
    await shared.wait_until(lambda: jobs.logs(run, "a", grep="300000"), bool, timeout_s=60)
    received.clear()
    assert await jobs.logs(run, "a", tail=2) == "299999\n300000\n"
    followed = jobs.follow_logs(run, "a", tail=1)
    assert await anext(followed) == "300000\n"
    await run.cancel()
    assert [text async for text in followed if "9999" in text] == []
    run = await shared.client.runs.submit_job(TitanJob("a", command="seq 300000"))
    await run.wait()
    assert await jobs.logs(run, "a", tail=2) == "299999\n300000\n"
    assert await jobs.logs(run, "a", tail=0) == ""
    assert sum(received) < 300_000
    assert await jobs.logs(run, "a", tail=2, grep="12345") == "123459\n212345\n"


async def test_the_tail_has_whole_lines_however_long_they_are(shared):
    command = "seq 3; printf '%0300000d\\n' 7; printf end"
    run = await shared.client.runs.submit_job(TitanJob("a", command=command))
    await run.wait()
    assert await shared.client.jobs.logs(run, "a", tail=2) == f"{7:0300000}\nend"
    assert await shared.client.jobs.logs(run, "a", tail=3) == f"3\n{7:0300000}\nend"


async def test_a_failed_run_shows_the_end_of_a_long_log(shared, tmp_path):
    file = tmp_path / "p.yaml"
    file.write_text("project: false\njobs: [{id: a, command: 'seq 300000; exit 1'}]\n")
    _, out, _ = await titan("run", str(file), "--masters", shared.addresses[0])
    assert "has the rest:\n  299991\n" in out


async def test_the_logs_of_a_run_need_no_query_for_each_job(shared, monkeypatch, capfd):
    run = await shared.client.runs.submit("two", [TitanJob(one, command="seq 12") for one in "ab"])
    await run.wait()
    asked, get_job = [], shared.client._session.job
    monkeypatch.setattr(shared.client._session, "job", lambda *a: asked.append(a) or get_job(*a))
    only = {"grep": "2", "since": "1h", "until": None, "tail": 1}
    await _print_all(shared.client, run.id, only, jobs=await run.jobs())
    assert capfd.readouterr().out == "a: 12\nb: 12\n"
    assert not asked


async def test_a_sync_uploads_a_shared_project_once(shared, tmp_path, packed):  # noqa: F811
    repo = new_repo(tmp_path / "repo", {f"{one}.yaml": f"# {one}\n{GOOD}" for one in "abc"})
    (folder := tmp_path / "copy").mkdir()
    files = Repository(folder, check_out(str(repo), "main", folder), below="").pipelines(synced=())
    await sync._upload(shared.client, list(files.values()))
    assert len(packed) == 2  # for the plan, and for the upload
    for file in files.values():
        assert await shared.client._session.blobs.fetch(file.loaded.source.digest)


@given(st.lists(st.text("ab\n", max_size=5), max_size=8), st.integers(-9, 9), st.integers(1, 4))
def test_an_assistant_gets_the_same_lines_however_the_log_is_cut(texts, first, size):
    async def pieces():
        for text in texts:
            yield text.encode()

    lines = lines_of("".join(texts))
    begin = min(max(0, len(lines) + first if first < 0 else first - 1), len(lines))
    found = asyncio.run(part_of(pieces(), first=first, size=size))
    assert found == (begin + 1, tuple(lines[begin : begin + size]), len(lines))
