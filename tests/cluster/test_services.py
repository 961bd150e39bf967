"""Services on real clusters: kept alive, moved, replaced, stopped."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.cluster import Cluster, Member, kill, titan, wait_until
from tests.cluster.pipelines import write_pipeline
from titan.api.services import ServiceView
from titan.cli.local import quiet_ports
from titan.common.polling import Poll
from titan.errors import Conflict, DeployFailed, TitanError
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

SERVER = """
import http.server, os, pathlib, subprocess, sys
version, pids = sys.argv[1], pathlib.Path(sys.argv[2])
child = subprocess.Popen(["sleep", "1000"], start_new_session=True)
with pids.open("a") as file:
    file.write(f"{os.getpid()} {child.pid}\\n")
print("serving", version, flush=True)
if version == "mute":
    child.wait()
class Quiet(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(version.encode())
    def log_message(self, *words):
        pass
address = ("127.0.0.1", int(os.environ["TITAN_PORT"]))
http.server.ThreadingHTTPServer(address, Quiet).serve_forever()
"""
QUICK = {"health": {"http": "/", "interval": 0.2}, "restart": {"backoff": 0.1}}


def server(folder: Path, version: str = "v1", *, port: int = 0, **fields: Any) -> dict[str, Any]:
    """A service that answers with its version and has a child in another session."""
    command = [sys.executable, "-c", SERVER, version, str(folder / "pids")]
    return {"id": "web", "type": "service", "command": command, "port": port, **QUICK, **fields}


def pids(folder: Path) -> list[list[int]]:
    """The processes of every life so far: the service and its child."""
    file = folder / "pids"
    lines = file.read_text().splitlines() if file.exists() else []
    return [[int(word) for word in line.split()] for line in lines]


def is_alive(pid: int) -> bool:
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return False
    return state != "Z"


async def all_dead(dead: list[int]) -> None:
    async def look() -> list[int]:
        return [pid for pid in dead if is_alive(pid)]

    await wait_until(look, lambda alive: not alive, timeout_s=15)


def ask(address: str, path: str = "") -> str:
    with urllib.request.urlopen(f"http://{address}/{path}", timeout=5) as answer:
        return str(answer.read().decode())


async def run(cluster: Cluster, *jobs: dict[str, Any], folder: Path) -> str:
    return str(
        await cluster.client.runs.submit_yaml(write_pipeline(folder / "pipe.yaml", list(jobs)))
    )


async def is_healthy(cluster: Cluster, *, after: int = 0, not_on: str = "") -> ServiceView:
    """The service, once an attempt later than `after` is healthy."""
    view = await cluster.wait_until(
        lambda: cluster.client.services.get("web"),
        lambda view: view.health == "healthy" and view.attempt > after and view.worker != not_on,
        timeout_s=30,
    )
    assert isinstance(view, ServiceView)
    return view


async def test_a_service_is_kept_alive_found_and_stopped_with_all_it_started(
    single: Cluster, tmp_path: Path
) -> None:
    user = {"id": "user", "command": f"echo $TITAN_SERVICE_WEB > {tmp_path}/address",
            "depends_on": ["web"]}  # fmt: skip
    ident = await run(single, server(tmp_path), user, folder=tmp_path)
    view = await is_healthy(single)
    await single.wait_until(
        lambda: single.jobs(ident), lambda jobs: jobs["user"].state == "COMPLETED", timeout_s=15
    )
    assert ask((tmp_path / "address").read_text().strip()) == "v1"
    assert ask(view.address) == "v1"

    (first,) = pids(tmp_path)
    os.kill(first[0], signal.SIGKILL)
    again = await is_healthy(single, after=view.attempt)
    await all_dead(first)
    assert (again.address, again.restarts, again.state) == (view.address, 1, "RUNNING")
    assert ask(again.address) == "v1"

    code, out, _err = await titan("services", "--masters", ",".join(single.addresses))
    assert code == 0
    assert f"healthy at {view.address}" in out
    told = json.loads(ask(single.masters[0].http, "api/v1/services/web"))
    assert (told["address"], told["health"]) == (view.address, "healthy")
    assert (await single.client.services.stop("web")).id == "web"
    await all_dead([pid for life in pids(tmp_path) for pid in life])
    run_view = await single.run_view(ident)
    assert (run_view.state, run_view.over) == ("COMPLETED", True)
    assert len(pids(tmp_path)) == 2
    assert await single.client.services.list() == []
    assert await single.client.jobs.logs(ident, "web") == "serving v1\n"


async def test_a_port_conflict_fails_fast_and_names_the_holder(
    shared: Cluster, tmp_path: Path
) -> None:
    (port, strange), *_ = quiet_ports(1)
    ident = await run(shared, server(tmp_path, port=port), folder=tmp_path)
    view = await is_healthy(shared)
    other = server(tmp_path, port=port) | {"id": "other"}
    loser = await run(shared, other, folder=tmp_path)
    await shared.wait_over(loser, timeout_s=10)
    assert (await shared.jobs(loser))["other"].reason == (
        f"port {port} of worker {view.worker} is held by service 'web' of run {ident} "
        f"(attempt {view.attempt})"
    )
    listening = await asyncio.start_server(lambda r, w: None, "127.0.0.1", strange)
    async with listening:
        other = server(tmp_path, port=strange) | {"id": "other"}
        loser = await run(shared, other, folder=tmp_path)
        await shared.wait_over(loser, timeout_s=10)
    reason = (await shared.jobs(loser))["other"].reason
    assert reason.startswith(
        f"its port is in use: port {strange} is in use by process {os.getpid()} ("
    )


async def test_a_service_moves_when_its_worker_is_killed(
    two_workers: Cluster, tmp_path: Path
) -> None:
    await run(two_workers, server(tmp_path), folder=tmp_path)
    view = await is_healthy(two_workers)
    names = {worker.id: worker.name for worker in await two_workers.list_workers()}
    kill(next(one for one in two_workers.workers if one.name == names[view.worker]))
    moved = await is_healthy(two_workers, after=view.attempt, not_on=view.worker)
    await all_dead(pids(tmp_path)[0])
    assert moved.restarts == 0
    assert ask(moved.address) == "v1"


async def test_a_bad_version_on_a_fixed_port_gives_way_to_the_old_one(
    shared: Cluster, tmp_path: Path
) -> None:
    (port, _), *_ = quiet_ports(1)
    first = server(tmp_path, port=port, health={"interval": 0.1, "min_healthy": 0})
    file = write_pipeline(tmp_path / "web.yaml", [first])
    old = await shared.client.services.deploy(file)
    view = await is_healthy(shared)
    assert (view.run, view.version, view.address) == (old.id, "current", f"127.0.0.1:{port}")
    bad = write_pipeline(tmp_path / "bad.yaml", [server(tmp_path, "mute", port=port)], name="web")
    masters = ("--masters", ",".join(shared.addresses))
    code, _out, err = await titan("services", "deploy", str(bad), "--timeout", "2", *masters)
    assert code == 1
    assert "it was not healthy in time: cannot connect to 127.0.0.1:" in err
    assert "rolled back: web" in err
    view = await is_healthy(shared, after=view.attempt)
    assert (view.run, ask(view.address)) == (old.id, "v1")
    await all_dead([pid for life in pids(tmp_path)[:-1] for pid in life])


async def test_a_replacement_goes_on_when_the_leader_dies_in_the_middle(
    two_workers: Cluster, tmp_path: Path
) -> None:
    file = write_pipeline(tmp_path / "web.yaml", [server(tmp_path)])
    old = await two_workers.client.services.deploy(file)
    before = await is_healthy(two_workers)
    gate = tmp_path / "gate"
    slow = server(tmp_path, "v2")
    slow["health"] = {"command": f"test -e {gate}", "interval": 0.2, "min_healthy": 0.5}
    file = write_pipeline(tmp_path / "new.yaml", [slow], name="web")
    deploying = asyncio.create_task(two_workers.client.services.deploy(file, 60))

    async def lives() -> int:
        return len(pids(tmp_path))

    await wait_until(lives, lambda count: count == 2, timeout_s=20)
    master = await two_workers.kill_leader()
    assert ask(before.address) == "v1"
    master.start()
    gate.touch()
    new = await asyncio.wait_for(deploying, 40)
    view = await two_workers.client.services.get("web")
    assert (view.run, view.version, ask(view.address)) == (new.id, "current", "v2")
    await all_dead(pids(tmp_path)[0])
    jobs = await two_workers.jobs(old.id)
    assert (jobs["web"].state, jobs["web"].reason) == ("COMPLETED", f"replaced by run {new}")

    await two_workers.client.workers.drain(view.worker)
    moved = await is_healthy(two_workers, after=view.attempt, not_on=view.worker)

    async def look() -> str:
        return ask(moved.address)  # what its health command says is not that it listens

    await wait_until(look, lambda said: said == "v2", timeout_s=10)

    async def words() -> str:
        """Of the attempt whose worker has left."""
        try:
            return await two_workers.client.jobs.logs(new.id, "web", attempt=1)
        except TitanError as error:
            return str(error)

    await wait_until(words, lambda said: said == "serving v2\n", timeout_s=10)
    assert await two_workers.client.jobs.logs(old.id, "web") == "serving v1\n"


async def test_python_stops_and_deploys_too(shared: Cluster, tmp_path: Path) -> None:
    def stop() -> str:
        from titan.sdk import TitanClient

        with TitanClient(shared.addresses) as client:
            job = TitanJob("idle", command="sleep 1000", type="SERVICE", health={"command": "true"})
            handle = client.runs.submit_job(job)
            for change in handle.watch():
                if any(each.health == "healthy" for each in change.jobs):
                    break
            bad = tmp_path / "bad.yaml"
            write_pipeline(bad, [{"id": "idle", "type": "service", "port": 0, "command": "exit 7"}])
            with pytest.raises(DeployFailed, match=r"exit code 7\nrolled back: idle"):
                client.services.deploy(bad)
            assert client.services.get("idle").run == handle.id
            return client.services.stop("idle").id

    assert await asyncio.to_thread(stop) == "idle"


async def test_a_stop_is_not_confirmed_while_the_worker_is_cut_off(single: Cluster, tmp_path: Path):
    client = single.client
    idle = {"id": "idle", "type": "service", "command": "sleep 600", "health": {"min_healthy": 0}}
    idle |= {"resources": {"slots": 0}, "watch": []}
    await client.services.deploy(write_pipeline(tmp_path / "web.yaml", [idle]))
    stop = {"id": "stop", "command": f"until test -e {tmp_path / 'go'}; do sleep 0.1; done"}
    path = write_pipeline(tmp_path / "web.yaml", [idle, stop])
    deploy = asyncio.create_task(client.services.deploy(path))
    await single.wait_until(client.runs.list, lambda runs: len(runs) == 2, timeout_s=60)
    await client.services.stop("idle")
    (tmp_path / "go").touch()
    with pytest.raises(DeployFailed, match="'idle'"):
        await deploy
    await client.services.deploy(write_pipeline(tmp_path / "web.yaml", [server(tmp_path)]))
    await single.wait_http()
    single.pause(single.workers[0])
    await single.wait_until(
        client.workers.list, lambda found: found[0].state != "online", timeout_s=60
    )
    with pytest.raises(Conflict) as raised:
        await client.services.stop("web")
    assert raised.value.reason == "stop_unconfirmed"
    assert is_alive(pids(tmp_path)[0][0])
    listed = await asyncio.to_thread(
        ask, single.masters[0].http, "api/v1/services?unconfirmed=true"
    )
    assert [one["name"] for one in json.loads(listed)["items"]] == ["web"]
    words = ("services", "deploy", str(tmp_path / "web.yaml"), "--timeout", "1")
    code, _, err = await titan(*words, env={"TITAN_MASTERS": single.addresses[0]})
    assert (code, f"titan workers confirm-off {(await client.workers.list())[0].id}" in err) == (
        1,
        True,
    )

    single.workers[0].send(signal.SIGCONT)
    await all_dead(pids(tmp_path)[0])
    assert await client.services.list(unconfirmed=True) == []


async def test_a_migration_on_a_cut_off_worker_overlaps_nothing(
    two_workers: Cluster, tmp_path: Path
):
    client, started = two_workers.client, tmp_path / "started"
    await client.services.deploy(write_pipeline(tmp_path / "web.yaml", [server(tmp_path)]))
    note = f"echo $$ $TITAN_WORKER_ID $TITAN_WORKER_DIR > {started}"
    once = f"test -e {started} || {{ {note}; exec sleep 600; }}"
    migrate = {"id": "migrate", "command": once, "timeout": 900}
    path = write_pipeline(
        tmp_path / "web.yaml", [migrate, server(tmp_path, depends_on=["migrate"])]
    )
    deploy = asyncio.create_task(client.services.deploy(path, timeout=5))
    poll = Poll(0.2, timeout_s=100)
    while not (started.exists() and started.read_text()):
        assert await poll.again()
    pid, worker, folder = started.read_text().split()
    member = next(one for one in two_workers.workers if one.name == Path(folder).name)
    two_workers.pause(member)
    with pytest.raises(DeployFailed, match=f"'migrate' may still be running on worker {worker}"):
        await deploy
    with pytest.raises(Conflict) as raised:
        await client.services.deploy(path)
    assert (raised.value.reason, is_alive(int(pid))) == ("job_unconfirmed", True)

    member.send(signal.SIGCONT)
    while True:
        try:
            await client.services.deploy(path)
            break
        except Conflict:
            assert await poll.again()
    assert not is_alive(int(pid))


async def test_a_restored_cluster_learns_who_has_had_a_port(two_workers: Cluster, tmp_path: Path):
    client, [(port, _)] = two_workers.client, quiet_ports(1)
    (address,), backup, home = two_workers.addresses, tmp_path / "backup", tmp_path / "restored"

    async def does(*words: str) -> None:
        code, out, err = await titan(*words, env={"TITAN_MASTERS": address})
        assert code == 0, out + err

    async def deploy(name: str) -> None:
        job = server(tmp_path, name, port=port, id=name, health={"min_healthy": 0})
        await client.services.deploy(write_pipeline(tmp_path / f"{name}.yaml", [job]))

    await deploy("web")
    home_worker = (await client.services.get("web")).worker
    (away,) = [one for one in await client.workers.list() if one.id != home_worker]
    await client.workers.cordon(away.id)
    await does("cluster", "backups", "create", "--to", str(backup))
    await client.services.stop("web")
    await deploy("later")
    two_workers.pause(next(one for one in two_workers.workers if one.name == away.name))
    two_workers.kill_all_masters()
    await does("cluster", "restore", str(backup), "--data", str(home), "--listen", address)
    words = ["node", "--listen", address, "--http", "", "--data", str(home)]
    master = Member("again", words, log=tmp_path / "again.log", address=address)
    master.start()
    try:
        await wait_until(
            lambda: client.services.get("web"),
            lambda view: f"({away.id}) has not connected since" in view.reason,
            timeout_s=60,
        )
        assert len(pids(tmp_path)) == 2
        await client.workers.confirm_off(away.id)
        view = await wait_until(
            lambda: client.services.get("web"), lambda view: view.health == "healthy", timeout_s=30
        )
        assert await asyncio.to_thread(ask, view.address) == "web"
    finally:
        master.kill()
