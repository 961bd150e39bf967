"""Who may see what: the table in the manual's security model, checked against all that outsiders get.

Ann does ordinary work with default settings, and each kind of data has its own marker. A reader must find
exactly the markers that the table allows, so a search that has gone blind fails too.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import gzip
import os
import re
import secrets
import ssl
import subprocess
import sys
import threading
import zlib
from collections.abc import Iterable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final
from unittest import mock
from urllib.parse import urlencode

import aiohttp
import pytest

from tests.cluster.cluster import Cluster, running, titan, wait_until
from tests.cluster.secure import ADMIN, SecureCluster, running_securely
from tests.exec.other_users import why_no_job_users
from tests.live_folders import contents, matching
from tests.security.markers import digests_in, found_in
from titan.errors import TitanError
from titan.master.http.routes import ENDPOINTS
from titan.sdk import AsyncClient

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(450)]

MANUAL: Final = Path(__file__).parents[2] / "docs/security/model.md"
STRANGER: Final = 61_003
OUTSIDE: Final = "`ps`, alerts, traces, metrics"
USERS: Final = {"Viewer": "vic", "Another submitter": "bob", "Another namespace": "cat"}
ROWS: Final = {
    "code": "Code",
    "argument": "Arguments of calls",
    "result": "Results",
    "excluded": "Fields that a result's model excludes",
    "globals": "A script's globals",
    "secret": "Secrets",
    "key": "Private keys",
    "credentials": "Credential files",
    "private": "Files that only their owner may read",
    "printed": "Sealed credentials that a job prints or raises",
    "dotenv": "`.env` files",
    "env_file": "Values of `env_file`",
}
MARKERS: Final = {row: f"{name}{secrets.token_hex(8)}" for name, row in ROWS.items()}
M: Final = {name: MARKERS[row] for name, row in ROWS.items()}

# Results are reversed in the source, so that only the stored values have their markers.
PROJECT: Final = {
    "pyproject.toml": "[tool.titan]\n",
    ".env": f"DATABASE_PASSWORD={M['dotenv']}\nURL=pg://shop:{M['printed']}@db\n",
    "token.json": f'{{"value": "{M["private"]}"}}',
    ".aws/credentials": f"[default]\naws_secret_access_key = {M['credentials']}\n",
    "deploy_key": f"-----BEGIN OPENSSH PRIVATE KEY-----\n{M['key']}\n-----END OPENSSH PRIVATE KEY-----\n",
    "production.txt": f"PAYMENT_KEY={M['env_file']}\n",
    ".gitignore": "production.txt\n",  # Only the pipeline says what this file is.
    "nightly.yaml": """
name: nightly
jobs:
  - id: load
    env_file: production.txt
    secrets: [TOKEN]
    command: |
      test -n "$PAYMENT_KEY"
      grep -q PASSWORD .env
      echo load is ready
      echo "$TOKEN" > $TITAN_OUTPUT
  - id: dump
    command: grep URL .env >&2; false
  - id: report
    file: report.py
    secrets: [TOKEN]
""",
    "report.py": """
import os
from titan.sdk import current

print("report is ready")
current().progress(0.5, os.environ["TOKEN"])
try:
    with current().commit() as commit:
        commit.set_output(os.environ["TOKEN"])
finally:
    current().set_output({"token": os.environ["TOKEN"]})
""",
    "script.py": """
import os
from titan.sdk import task

KEY = os.environ["API_KEY"]

@task(secrets=["TOKEN"])
def ask(question):
    with open("session.txt", "w") as file:
        file.write(os.environ["TOKEN"])
    return len(KEY + question)

print(ask.submit(os.environ["QUESTION"]).result())
""",
    "accounts.py": f"""# {M["code"]}
import os
from collections.abc import Iterator
from pydantic import BaseModel, Field, computed_field
from titan.sdk import task

class Account(BaseModel):
    name: str
    password_hash: str = Field(exclude=True)

class Session(BaseModel):
    @computed_field
    def token(self) -> str:
        return os.environ["TOKEN"]

@task(secrets=["TOKEN"])
def accounts(signs_in: bool) -> Iterator[Account | Session]:
    yield Account(name="{M["result"][::-1]}"[::-1], password_hash="{M["excluded"][::-1]}"[::-1])
    if signs_in:
        yield Session()
""",
}
# Writes the secret to its log and to an undeclared file, and waits until the test has looked around.
COMMAND: Final = (
    'echo "$TOKEN"; echo "token=$TOKEN" > npmrc; echo done > notes; '
    "until [ -e {gate} ]; do sleep 0.1; done"
)
FETCH: Final = """
import http.client, sys
for path in sys.stdin.read().split():
    link = http.client.HTTPConnection(sys.argv[1])
    link.request("GET", path)
    sys.stdout.buffer.write(link.getresponse().read())
"""


def allowed() -> dict[str, set[str]]:
    """Return the rows that say yes in each column of the manual's table."""
    section = MANUAL.read_text().partition("## Who may see what")[2].partition("\n## ")[0]
    head, _, *rows = (
        [cell.strip() for cell in line.strip("|").split("|")]
        for line in section.splitlines()
        if line.startswith("|")
    )
    assert {row[0] for row in rows} == set(MARKERS)
    return {
        name: {row[0] for row in rows if row[at] == "yes"} for at, name in enumerate(head) if at
    }


def check(seen: dict[tuple[str, str], bytes]) -> None:
    """`seen` has what each column's reader has got, from each of its sources."""
    table, wrong = allowed(), []
    for (column, source), data in seen.items():
        found = found_in(data, MARKERS)
        wrong += [f"{column} ({source}) sees: {row}" for row in sorted(found - table[column])]
        wrong += [f"{column} ({source}) misses: {row}" for row in sorted(table[column] - found)]
    assert not wrong, "\n".join(wrong)


def write_project(folder: Path) -> Path:
    folder.mkdir(mode=0o700)
    for name, text in PROJECT.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
    (folder / "token.json").chmod(0o600)
    return folder


def files_in(folder: Path) -> bytes:
    return b"\0".join(contents(folder).values())


async def as_stranger(*words: str, given: str = "", **env: str) -> bytes:
    done = await asyncio.to_thread(
        subprocess.run, words, input=given.encode(), check=False, timeout=200,
        user=STRANGER, group=STRANGER, extra_groups=[], cwd="/",
        env={"PATH": os.defpath, "HOME": "/nonexistent", **env},
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    )  # fmt: skip
    return done.stdout


async def readable_files(folder: Path) -> bytes:
    return await as_stranger(
        "find", str(folder), "-type", "f", "-readable", "-exec", "cat", "{}", "+"
    )


async def jobs_of(client: AsyncClient) -> list[tuple[str, str]]:
    runs = await client.runs.list()
    return [(run.id, job.id) for run in runs for job in await client.jobs.list(run.id)]


def paths_of(jobs: Iterable[tuple[str, str]], *, namespace: str) -> list[str]:
    """Return every route that reads, for each job and for each file that one could have."""
    found = {"/metrics"}
    files = [{"path": name} for name in (*PROJECT, "npmrc", "notes", "session.txt")]
    for endpoint in ENDPOINTS:
        if endpoint.method != "GET" or endpoint.content == "text/event-stream":
            continue
        takes_path = "path" in endpoint.query.__struct_fields__
        for run, job in jobs:
            path = endpoint.path.replace("{run}", run).replace("{job}", job)
            for query in ({}, *files) if takes_path else ({},):
                rest = urlencode({"namespace": namespace, **query})
                found.add(re.sub(r"\{\w+\}", "accounts", path) + "?" + rest)
    return sorted(found)


class Reader:
    """Somebody with an access token."""

    def __init__(self, secure: SecureCluster, token: str) -> None:
        roots = Path(secure.env(ADMIN)["TITAN_CREDENTIALS"], "roots.pem")
        self._secure, self._trust = secure, ssl.create_default_context(cafile=roots)
        self._headers = {"Authorization": f"Bearer {token}", "X-Titan-Request": "1"}

    async def ask(self, paths: Iterable[str], *, body: Any = None, **headers: str) -> bytes:
        answers = []
        async with aiohttp.ClientSession(
            f"https://{self._secure.http}",
            connector=aiohttp.TCPConnector(ssl=self._trust),
            headers=self._headers | headers,
        ) as http:
            for path in paths:
                async with http.request("POST" if body else "GET", path, json=body) as answer:
                    answers.append(await answer.read())
        return b"\0".join(answers)


async def download(secure: SecureCluster, user: str, digests: set[str], *, namespace: str) -> bytes:
    found = []
    async with secure.client(user, namespace=namespace) as client:
        for digest in digests:
            with contextlib.suppress(TitanError):
                found.append(await client._session.blobs.fetch(digest))
    return b"\0".join(found)


async def check_out(secure: SecureCluster, user: str, jobs: list[tuple[str, str]]) -> bytes:
    (folder := secure.folder / f"checkouts of {user}").mkdir()
    for job, run in {job: run for run, job in jobs}.items():
        await secure.titan(user, "checkout", "--run", run, job, str(folder / job))
    return files_in(folder)


@pytest.fixture
def receiver() -> Iterator[tuple[str, dict[str, bytes]]]:
    """A server for alerts and traces: its URL, and all that it has got at each path."""
    got: dict[str, bytes] = {}

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            got[self.path] = got.get(self.path, b"") + body
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", got
        server.shutdown()


@pytest.fixture
def traced(receiver: tuple[str, dict[str, bytes]], extra: Any) -> Iterator[SecureCluster]:
    if reason := why_no_job_users():
        pytest.skip(reason)
    extra("pydantic")
    with contextlib.ExitStack() as stack:
        with mock.patch.dict(os.environ, OTEL_EXPORTER_OTLP_ENDPOINT=receiver[0]):
            secure = stack.enter_context(running_securely("--run-as", "nobody"))
        yield secure


async def work(secure: SecureCluster) -> dict[tuple[str, str], bytes]:
    """Do Ann's work. Return what could be seen on the machine meanwhile."""
    project, gate = write_project(secure.folder / "project"), secure.folder / "gate"
    env = secure.env("ann") | {"API_KEY": M["globals"], "QUESTION": M["argument"]}

    async def run(*words: str, code: int = 0) -> None:
        ended, out, err = await titan(*words, env=env, cwd=project, timeout_s=200)
        assert ended == code, out + err

    await run("deploy", "accounts.py:accounts")
    await run("run", "nightly.yaml", code=1)  # Its outputs hold the secret.
    await run("script.py")

    async def is_waiting() -> bool:
        return any(matching(secure.folder / "worker", "**/npmrc"))

    command = COMMAND.format(gate=gate)
    async with asyncio.TaskGroup() as group:
        group.create_task(run("run", "--name", "build", "--secret", "TOKEN", "--", command))
        await wait_until(is_waiting, bool, timeout_s=90)
        seen = {
            (OUTSIDE, "ps"): await as_stranger("ps", "-e", "-ww", "-o", "args", "e"),
            ("Another Unix user", "files"): await readable_files(secure.folder),
        }
        gate.touch(mode=0o644)
    assert b"titan" in seen[OUTSIDE, "ps"]
    return seen


async def test_a_secure_cluster_shows_everybody_what_the_manual_says(
    traced: SecureCluster, receiver: tuple[str, dict[str, bytes]]
) -> None:
    secure, (url, received) = traced, receiver
    await secure.add_user("vic", namespaces=["red"], role="viewer")
    await secure.add_user("cat", namespaces=["blue"])
    async with secure.client(ADMIN) as admin:
        await admin.secrets.set("TOKEN", M["secret"])
        await admin.channels.set("ops", f"{url}/alerts")
    async with secure.client(ADMIN, namespace="default") as admin:
        readers = {user: Reader(secure, await admin.tokens.create(user)) for user in USERS.values()}
        caller = Reader(secure, await admin.tokens.create("ann", may=["call:accounts"]))
        await admin.users.set("monitor", role="viewer")
        monitor = Reader(secure, await admin.tokens.create("monitor"))
    async with secure.client("ann") as ann:
        seen = await work(secure)
        call, answers = ["/api/v1/pipelines/accounts/runs?wait=90&namespace=red"], b""
        for signs_in, accept in ((False, "*/*"), (False, "text/event-stream"), (True, "*/*")):
            body = {"parameters": {"signs_in": signs_in}}
            answers += await caller.ask(call, body=body, Accept=accept)
        jobs = await jobs_of(ann)
        logs = "".join([await ann.jobs.logs(run, job) for run, job in jobs])
        assert {"load is ready", "report is ready", "***"} <= set(logs.splitlines())

    backup = secure.folder / "backup"
    code, _, err = await secure.titan(ADMIN, "cluster", "backups", "create", "--to", str(backup))
    assert code == 0, err
    disk = files_in(secure.folder / "master") + (secure.folder / "master.log").read_bytes()
    seen["Masters' disks, backups", "disk"] = disk
    seen["Masters' disks, backups", "backup"] = files_in(backup)

    # Outsiders know the ID of every run and the digest of every file.
    digests = digests_in(disk + " ".join(map(str, contents(secure.folder / "master"))).encode())
    seen["`call:` token", "HTTP"] = answers + await caller.ask(paths_of(jobs, namespace="red"))
    for column, user in USERS.items():
        got = [await check_out(secure, user, jobs)]
        for namespace in ("red", "blue") if user == "cat" else ("red",):
            got.append(await readers[user].ask(paths_of(jobs, namespace=namespace)))
            got.append(await download(secure, user, digests, namespace=namespace))
        seen[column, "HTTP, files and checkouts"] = b"\0".join(got)

    async def sent() -> dict[str, bytes]:
        return {"metrics": await monitor.ask(["/metrics"]), **received}

    awaited = {"/alerts": b"nightly", "/v1/traces": b"accounts", "metrics": b"titan_"}
    outside = await wait_until(
        sent, lambda got: all(one in got.get(at, b"") for at, one in awaited.items()), timeout_s=90
    )
    check(seen | {(OUTSIDE, at): data for at, data in outside.items()})


@pytest.mark.skipif(bool(why_no_job_users()), reason=why_no_job_users())
async def test_a_local_cluster_shows_another_unix_user_what_the_manual_says(tmp_path: Path) -> None:
    project = write_project(tmp_path / "project")
    async with running(Cluster(tmp_path / "data", masters=1, workers=1, slots=1)) as local:
        env = {"TITAN_MASTERS": local.addresses[0], "TITAN_CLUSTER_OWNER": str(os.getuid())}
        code, _, err = await titan(
            "run", "--", "cat accounts.py", env=env, cwd=project, timeout_s=90
        )
        assert code == 0, err
        paths = " ".join(paths_of(await jobs_of(local.client), namespace="default"))
        fetch = (sys.executable, "-c", FETCH, local.masters[0].http)
        own = await asyncio.to_thread(subprocess.check_output, fetch, input=paths.encode())
        assert "Code" in found_in(own, MARKERS)
        read = ("run", "--no-files", "--", f"cd {project}; cat {' '.join(PROJECT)}")
        seen = {
            "HTTP": await as_stranger(*fetch, given=paths),
            "titan run": await as_stranger(sys.executable, "-m", "titan", *read, **env),
        }
    assert all(data and b"Traceback" not in data for data in seen.values()), "they must have run"
    check({("Another Unix user", source): data for source, data in seen.items()})


def test_the_search_finds_packed_markers() -> None:
    inner = b"x" + base64.b64encode(b"yz" + zlib.compress(M["secret"].encode() * 9))
    assert found_in(b"head" + gzip.compress(inner) + b"tail", MARKERS) == {"Secrets"}
