"""Triggers on real masters: a push to a git server starts one run while the leader is killed."""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import json
import subprocess
import sys
from pathlib import Path

import aiohttp
import pytest

from tests.cluster.cluster import Cluster, kill, titan

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

SECRET = "It's a secret to everybody"
REPORT = """
name: report
project: false
parameters: {{what: ""}}
triggers:
  file: {{files: "{folder}/*.csv", every: 1s, with: {{what: "${{{{ event.name }}}}"}}}}
  built:
    pipeline: build
    with: {{what: "${{{{ event.state }}}} ${{{{ event.params.commit }}}}"}}
  key: {{key: config/*, with: {{what: "${{{{ event.value }}}}"}}}}
jobs:
  - id: report
    command: echo "$TITAN_PARAM_what" >> {folder}.told
"""
PIPELINE = """
name: build
project: false
parameters: {commit: {type: string, required: true}}
triggers:
  push:
    webhook: github
    secret: GITHUB_HOOK
    when: kind == "push" and event.ref == "refs/heads/main"
    with: {commit: "${{ event.after }}"}
jobs:
  - id: build
    command: echo built $TITAN_PARAM_commit
"""
# What GitHub does after a push, by a server's own means. It calls every master in turn and sends the event
# again until one has it, then once more to each: nobody knows whether an answer got lost.
POST_RECEIVE = """#!{python}
import hashlib, hmac, json, sys, time, urllib.error, urllib.request, uuid
addresses, said = {addresses!r}, open({said!r}, "a", buffering=1)

def send(address, body, ident):
    signature = hmac.new({secret!r}.encode(), body, hashlib.sha256).hexdigest()
    headers = {{"Content-Type": "application/json", "X-GitHub-Event": "push", "X-GitHub-Delivery": ident,
               "X-Hub-Signature-256": "sha256=" + signature}}
    request = urllib.request.Request(f"http://{{address}}/api/v1/hooks/build.push", body, headers)
    try:
        with urllib.request.urlopen(request, timeout=10) as answer:
            status, text = answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        status, text = error.code, error.read().decode()
    except OSError as error:
        status, text = 0, str(error)
    print(json.dumps([status, text]), file=said)
    return status

for line in sys.stdin:
    before, after, ref = line.split()
    body = json.dumps({{"ref": ref, "before": before, "after": after}}).encode()
    ident, deadline = str(uuid.uuid4()), time.monotonic() + 40
    while not any([send(each, body, ident) == 200 for each in addresses]):
        assert time.monotonic() < deadline, "nobody takes it"
        time.sleep(0.05)
    for address in addresses:
        send(address, body, ident)
"""


def git(*arguments: str | Path, at: Path) -> str:
    named = (
        "-c",
        "user.name=Ann",
        "-c",
        "user.email=ann@example.org",
        "-c",
        "init.defaultBranch=main",
    )
    done = subprocess.run(
        ["git", *named, *map(str, arguments)], cwd=at, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def a_git_server(folder: Path, cluster: Cluster, *, said: Path) -> Path:
    """A bare repository that calls the web hook after each push, and a clone to push from."""
    server, clone = folder / "server.git", folder / "clone"
    git("init", "--bare", server, at=folder)
    hook = server / "hooks" / "post-receive"
    addresses = [member.http for member in cluster.masters]
    hook.write_text(
        POST_RECEIVE.format(
            python=sys.executable, addresses=addresses, said=str(said), secret=SECRET
        )
    )
    hook.chmod(0o755)
    git("clone", server, clone, at=folder)
    return clone


async def test_each_event_starts_one_run_while_leaders_are_killed(
    cluster: Cluster, tmp_path: Path
) -> None:
    await _a_push(cluster, tmp_path)
    await _files_pipelines_and_keys(cluster, tmp_path)
    await _nobody_leads(cluster)


async def _a_push(cluster: Cluster, tmp_path: Path) -> None:
    masters = ("--masters", ",".join(cluster.addresses))
    file, said = tmp_path / "build.yaml", tmp_path / "said"
    file.write_text(PIPELINE)
    await cluster.client.secrets.set("GITHUB_HOOK", SECRET)
    code, out, err = await titan("deploy", str(file), *masters)
    assert code == 0, err
    assert "waits for events" in out
    clone = a_git_server(tmp_path, cluster, said=said)

    (clone / "a").write_text("1")
    git("add", "a", at=clone)
    git("commit", "-m", "first", at=clone)
    pushing = asyncio.create_task(asyncio.to_thread(git, "push", "origin", "main", at=clone))
    killed = await cluster.kill_leader()
    await pushing
    commit = git("rev-parse", "HEAD", at=clone)

    answers = [json.loads(line) for line in said.read_text().splitlines()]
    taken = [json.loads(text) for status, text in answers if status == 200]
    assert {status for status, _ in answers} <= {0, 200, 503}, answers
    assert len(taken) >= 2, "it was sent again"
    [run] = {one["run"] for one in taken}
    killed.start()
    [listed] = await cluster.client.runs.list(limit=100)
    assert (listed.id, listed.trigger) == (run, "build.push")
    assert (await cluster.wait_over(run, timeout_s=30)).state == "COMPLETED"
    assert await cluster.client.jobs.logs(run, "build") == f"built {commit}\n"
    [event] = (await cluster.client.triggers.get("build.push")).events
    assert (event.run, event.outcome) == (run, "started")
    assert event.repeats >= 1

    git("push", "origin", "main:side", at=clone)  # its condition is false
    [_, skipped] = (await cluster.client.triggers.get("build.push")).events
    assert (skipped.outcome, skipped.run) == ("skipped", "")
    assert len(await cluster.client.runs.list(limit=100)) == 1

    code, out, _ = await titan("triggers", "list", *masters)
    assert code == 0
    assert "/api/v1/hooks/build.push" in out
    assert "is false" in out
    tried = tmp_path / "event.json"
    tried.write_text(json.dumps({"ref": "refs/heads/main", "after": "f00"}))
    of_push = ("triggers", "test", "build.push", "--event", str(tried), *masters)
    assert "commit: f00" in (await titan(*of_push, "--event-type", "push"))[1]
    assert (await titan(*of_push, "--event-type", "issues"))[0] == 1


async def _files_pipelines_and_keys(cluster: Cluster, tmp_path: Path) -> None:
    folder, file, client = tmp_path / "in", tmp_path / "report.yaml", cluster.client
    folder.mkdir()
    file.write_text(REPORT.format(folder=folder))
    code, _, err = await titan("deploy", str(file), "--masters", ",".join(cluster.addresses))
    assert code == 0, err
    leader = await cluster.leader()
    names = [f"{number}.csv" for number in range(12)]
    for name in names[:6]:
        (folder / name).write_text(name)
    await client.pipelines.run("build", parameters={"commit": "c0"}, wait=True)
    await client.store.set("config/a", "5")
    assert (await cluster.kill_leader()).address == leader.address
    for name in names[6:]:
        (folder / name).write_text(name)
    leader.start()

    async def told() -> list[str]:
        return sorted(Path(f"{folder}.told").read_text().splitlines())

    wanted = sorted([*names, "COMPLETED c0", "5"])
    await cluster.wait_until(told, lambda found: len(found) >= len(wanted), timeout_s=30)
    looks = len((await client.triggers.get("report.file")).events)
    (folder / "last.csv").write_text("")  # once it has its run, all others were looked at again
    await cluster.wait_until(told, lambda found: "last.csv" in found, timeout_s=30)
    assert await told() == sorted([*wanted, "last.csv"])
    assert looks == len(names)


async def _nobody_leads(cluster: Cluster) -> None:
    """The sender hears that nothing was taken, and sends the event again."""
    body = b'{"ref": "refs/heads/main", "after": "late"}'
    signature = hmac.new(SECRET.encode(), body, hashlib.sha256).hexdigest()
    headers = {
        "X-GitHub-Event": "push",
        "X-GitHub-Delivery": "late",
        "X-Hub-Signature-256": f"sha256={signature}",
    }
    await cluster.wait_ready()
    alone, *others = cluster.masters
    url = f"http://{alone.http}/api/v1/hooks/build.push"
    for other in others:
        kill(other)
    async with aiohttp.ClientSession(headers=headers) as session:
        async with session.post(url, data=body) as answer:
            refused = await answer.json()
            assert (answer.status, refused["hint"]) == (503, "retry the request"), refused
        for other in others:
            other.start()

        async def send() -> int:
            async with session.post(url, data=body) as answer:
                return answer.status

        await cluster.wait_until(send, lambda status: status == 200, timeout_s=30)
    events = (await cluster.client.triggers.get("build.push")).events
    assert [one.outcome for one in events if one.id == "late"] == ["started"]


ORDERS = """
name: orders
project: false
parameters: {order: ""}
triggers: {placed: {key: order, with: {order: "${{ event.value }}"}}}
jobs: [{id: ship, command: "true"}]
"""


async def test_each_write_starts_its_run_in_order_through_a_failover(cluster, tmp_path):
    (path := tmp_path / "orders.yaml").write_text(ORDERS)
    code, _, said = await titan("deploy", "--masters", ",".join(cluster.addresses), str(path))
    assert code == 0, said
    client, orders = cluster.client, [f"order-{number}" for number in range(60)]
    for order in orders:
        await client.store.set("order", order)
        if order == "order-30":
            await cluster.kill_leader()
    while len(runs := await client.runs.list(limit=100)) < len(orders):
        await asyncio.sleep(0.05)
    views = [await client.runs.get(run.id) for run in reversed(runs)]
    assert [view.parameters["order"] for view in views] == orders
