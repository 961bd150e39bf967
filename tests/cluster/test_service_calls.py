"""A service never replays, and its calls do not stay in its run. With TLS and `--run-as`."""

import asyncio
import json
import os
import signal
import urllib.request

import pytest

from tests.cluster.cluster import wait_until
from tests.cluster.pipelines import write_pipeline

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]

WORK = """
import os, uuid
from titan.sdk import task

@task(state=["count"])
class Visits:
    count = 0

    def add(self):
        self.count += 1
        return self.count

@task
def draw():
    return uuid.uuid4().hex

@task(retries=0)
def fail():
    raise ValueError("on purpose")
"""

APP = """
import asyncio, http.server, json, os, subprocess, sys, threading, traceback, uuid
from titan.errors import TimedOut
from titan.integrations.futures import TitanExecutor
from titan.sdk import current, step
from titan.sdk.open_runs import sender
from work import Visits, draw, fail

def new_id():
    return uuid.uuid4().hex

async def new_id_async():
    return new_id()

def add():
    return Visits.options(key="a").bind().add()

async def awaited():
    return [await draw.submit(), await step("awaited", new_id_async)]

def fresh():
    with TitanExecutor() as pool:
        pooled = pool.submit(uuid.uuid4).result().hex
    return [
        draw.submit().result(),
        current().client.submit(draw).result(),
        pooled,
        step("plain", new_id),
        current().step("method", new_id),
        *asyncio.run(awaited()),
    ]

def recorded():
    del os.environ["TITAN_IS_SERVICE"]  # which the workers of 0.7.0 do not set
    return [step("plain", new_id), draw.submit().result()]

def signalled():
    try:
        return current().wait_signal("go", timeout=1).payload
    except TimedOut:
        return None

def approved():
    return bool(current().request_approval("refund", suspend_after=0))

def forked():
    read, write = os.pipe()
    if not (child := os.fork()):
        os.write(write, str(add()).encode())
        os._exit(0)
    os.close(write)
    os.waitpid(child, 0)
    return int(os.read(read, 10))

def spawned():
    code = "from work import Visits; print(Visits.options(key='a').bind().add())"
    return int(subprocess.check_output([sys.executable, "-c", code]))

def rolled():
    sender.SERVICE_OPEN_RUN_JOBS_MAX = 2
    first = draw.submit()
    first.result()
    (handled := fail.submit()).exception()
    (third := draw.submit()).result()
    return [first.run_id, handled.run_id, third.run_id]

def leave():
    fail.submit()
    threading.Thread(target=server.shutdown).start()

def pid():
    return os.getpid()

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        try:
            answer = globals()[self.path[1:] or "pid"]()
        except Exception:
            answer = traceback.format_exc()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

server = http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["TITAN_PORT"])), Handler)
server.serve_forever()
"""


class Site:
    def __init__(self, client):
        self.client, self.view = client, None

    async def await_start(self):
        after = self.view.attempt if self.view else 0
        self.view = await wait_until(
            lambda: self.client.services.get("web"),
            lambda view: view.health == "healthy" and view.attempt > after,
            timeout_s=90,
        )

    async def get(self, path):
        def ask():
            with urllib.request.urlopen(f"http://{self.view.address}/{path}", timeout=90) as answer:
                return json.load(answer)

        return await asyncio.to_thread(ask)

    async def crash(self):
        os.kill(await self.get("pid"), signal.SIGKILL)
        await self.await_start()

    async def jobs(self):
        return await self.client.jobs.list(self.view.run)


@pytest.fixture
async def site(secure_run_as, tmp_path):
    (tmp_path / "work.py").write_text(WORK)
    (tmp_path / "app.py").write_text(APP)
    web = {"id": "web", "type": "service", "command": "python3 app.py", "port": 0}
    web |= {"health": {"http": "/", "interval": 0.2}, "restart": {"backoff": 0.1}}
    file = write_pipeline(tmp_path / "web.yaml", [web], project=True)
    code, _, err = await secure_run_as.titan("ann", "services", "deploy", str(file), cwd=tmp_path)
    assert code == 0, err
    async with secure_run_as.client("ann") as client:
        await (made := Site(client)).await_start()
        yield made
    code, _, err = await secure_run_as.titan("ann", "services", "stop", "web")
    assert code == 0, err


async def test_a_restarted_service_repeats_no_result_and_loses_no_write(site):
    assert [await site.get("add") for _ in range(4)] == [1, 2, 3, 4]
    before = await site.get("fresh")
    await site.crash()
    assert [await site.get("add") for _ in range(5)] == [5, 6, 7, 8, 9]
    assert len({*before, *(after := await site.get("fresh"))}) == 14, after
    assert [await site.get(path) for path in ("forked", "spawned") * 2] == [10, 11, 12, 13]
    assert [job.id for job in await site.jobs()] == ["web"]


async def test_a_service_ignores_what_an_earlier_release_has_recorded(site):
    before = await site.get("recorded")
    assert len(await site.jobs()) == 2, before
    await site.crash()
    assert len({*before, *(after := await site.get("fresh"))}) == 9, after
    assert len(await site.jobs()) == 2


async def test_a_restarted_service_gets_no_signal_timeout_or_approval_again(site, secure_run_as):
    async def decide(verb):
        asking = asyncio.create_task(site.get("approved"))

        async def open_gates():
            return [job.id for job in await site.jobs() if job.id != "web" and not job.ended_ms]

        (gate,) = await wait_until(open_gates, bool, timeout_s=60)
        code, _, err = await secure_run_as.titan("bob", verb, site.view.run, gate)
        assert code == 0, err
        return await asking

    async def receive(payload):
        code, _, err = await secure_run_as.titan("ann", "signal", site.view.run, "go", payload)
        assert code == 0, err
        return await site.get("signalled")

    assert [await site.get("signalled"), await receive("1"), await decide("approve")] == [
        None,
        1,
        True,
    ]
    await site.crash()
    assert [await receive("2"), await site.get("signalled"), await decide("reject")] == [
        2,
        None,
        False,
    ]


async def test_the_runs_of_a_service_end_and_its_calls_do_not_fail_it(site):
    first, handled, third = await site.get("rolled")
    assert first == handled != third
    ended = await wait_until(
        lambda: site.client.runs.get(first), lambda run: run.ended_ms, timeout_s=60
    )
    assert (ended.state, ended.owner, ended.caller_run) == ("COMPLETED", "ann", site.view.run)
    await site.get("leave")
    (job,) = await wait_until(
        site.jobs, lambda jobs: jobs[0].history and jobs[0].history[0].ended_ms, timeout_s=60
    )
    assert job.history[0].exit_code == 0
    assert (await site.client.runs.get(third)).state == "FAILED"
