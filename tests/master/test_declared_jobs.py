"""Every job that is declared over HTTP has a strict shell and no retries by default."""

import base64

import aiohttp
import pytest

from tests.master.one_master import one_master
from titan.api.jobs import GetJobSpec
from titan.master.http.guard import CHANGE_HEADER
from titan.sdk import AsyncClient
from titan.spec import editions
from titan.spec.model import JobSpec

SHELL = base64.b64encode(b"false | cat").decode()
TODAY = (editions.CURRENT, True, 0)


@pytest.fixture
async def post(tmp_path):
    async with (
        one_master(tmp_path) as master,
        AsyncClient([master.config.listen], deadline=20) as client,
        aiohttp.ClientSession(f"http://{master.config.http}", headers={CHANGE_HEADER: "1"}) as http,
    ):
        await client.store.set("leads", "yes")

        async def post(path, **body):
            async with http.post(f"/api/v1/{path}", json=body) as answer:
                return answer.status, await answer.json()

        async def declared(run, job):
            spec = await client._session.read(GetJobSpec(run=run, job=job), JobSpec)
            return spec.edition, spec.strict, spec.retries

        post.declared = declared
        yield post


async def submitted(post):
    status, answer = await post("runs", yaml="name: p\njobs: {a: {command: 'false | cat'}}")
    assert status < 300, answer
    return answer["run"]


async def test_a_job_in_a_pipeline_file_has_the_defaults(post):
    assert await post.declared(await submitted(post), "a") == TODAY


async def test_an_added_job_has_the_defaults_unless_it_sets_others(post):
    run = await submitted(post)
    jobs = [
        {"id": "plain", "shell": SHELL},
        {"id": "own", "shell": SHELL, "retries": 3, "strict": False},
        {"id": "copy", "shell": SHELL, "edition": 3, "strict": True},
    ]
    status, answer = await post(f"runs/{run}/changes", edits=[{"edit": "add", "jobs": jobs}])
    assert status == 200, answer
    found = [await post.declared(run, job["id"]) for job in jobs]
    assert found == [TODAY, (editions.CURRENT, False, 3), (editions.CURRENT, True, 3)]


async def test_an_added_job_of_an_old_edition_is_refused(post):
    edit = {"edit": "add", "jobs": [{"id": "b", "shell": SHELL, "edition": 1}]}
    status, answer = await post(f"runs/{await submitted(post)}/changes", edits=[edit])
    assert (status, "no longer supported" in answer["message"]) == (400, True)
