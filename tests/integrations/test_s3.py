"""Object storage with MinIO and clusters of real processes. Needs `minio` and `openssl`."""

from __future__ import annotations

import asyncio
import hashlib
import os
import re
import sys
import urllib.request
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from tests.cluster.cluster import Cluster, running, titan, wait_until
from tests.cluster.test_safe_cluster import Machines
from tests.cluster.test_transient import lineage  # noqa: F401 - a fixture
from tests.cluster.test_upgrade import LATEST, checkout
from tests.integrations.s3_server import ACCESS_KEY, SECRET_KEY, Minio
from tests.live_folders import contents
from tests.master.stored_blobs import digests_in
from titan.cli.local import quiet_ports
from titan.errors import AccessDenied, Conflict, NotFound, Unavailable, UserError
from titan.ids import Digest
from titan.limits import MIB
from titan.sdk import AsyncClient, TitanJob, pipeline
from titan.wire.messages import GetBlob, StartObject
from titan.wire.object_http import StoreRefused

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

PIPELINE = """
jobs:
  - id: make
    command: |
      head -c 40000000 /dev/urandom > big; mkdir small; for n in $(seq 300); do echo $n > small/$n; done
      sha256sum big small/* > sums; seq 50000
    artifacts: {out: [big, small, sums]}
  - id: check
    depends_on: make
    command: sha256sum --quiet -c sums && grep -q hello project.txt
    artifacts: {in: ["make:big", "make:small", "make:sums"]}
"""


@pytest.fixture
async def minio(need, tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Minio]:
    server = Minio(
        need("minio", "minio-server"), tmp_path / "minio", tls="tls" in request.node.name
    )
    try:
        await server.start()
        await server.request("PUT", "data")
        yield server
    finally:
        server.kill()


@pytest.fixture
async def cluster(minio: Minio, tmp_path: Path) -> AsyncIterator[Cluster]:
    async with running(Cluster(tmp_path / "cluster", masters=3, workers=2, slots=1)) as made:
        await made.wait_http()
        await made.client.secrets.set("S3_KEY", SECRET_KEY)
        await made.client.cluster.storage.use("s3://data/titan", **minio.options)
        yield made


@pytest.fixture
def project(tmp_path: Path) -> Path:
    (tmp_path / "project").mkdir()
    (tmp_path / "project/project.txt").write_text("hello")
    (tmp_path / "project/flow.yaml").write_text(PIPELINE)
    return tmp_path / "project/flow.yaml"


def metric(cluster: Cluster, name: str) -> int:
    pages = [urllib.request.urlopen(f"http://{one.http}/metrics").read() for one in cluster.masters]
    return sum(int(re.search(rf"^{name} (\d+)", page.decode(), re.M)[1]) for page in pages)


def on_masters(cluster: Cluster) -> list[str]:
    return [digest for data in cluster.data.glob("*/blobs") for digest in digests_in(data.parent)]


async def until(look, wanted) -> None:
    async def ask():
        return await result if asyncio.iscoroutine(result := look()) else result

    await wait_until(ask, lambda found: found == wanted, timeout_s=90)


async def command(cluster: Cluster, *words: str) -> str:
    code, out, err = await titan(*words, "--masters", ",".join(cluster.addresses), timeout_s=120)
    assert code == 0, out + err
    return out


async def publish(client: AsyncClient, file: Path, *, size: int = 3 * MIB) -> bytes:
    file.write_bytes(data := os.urandom(size))
    await client.artifacts.publish(file.name, file)
    return data


async def read(client: AsyncClient, file: Path) -> bytes:
    return (await client._session.artifacts.get(file.name, file.with_suffix(".copy"))).read_bytes()


async def test_no_byte_of_a_pipeline_passes_a_master(
    cluster: Cluster, project: Path, tmp_path: Path
) -> None:
    # `titan run` would follow the logs, which a master reads from the bucket once they are stored.
    await command(cluster, "deploy", str(project))
    (run,) = await cluster.client.runs.list()
    assert (await cluster.wait_over(run.id, timeout_s=120)).state == "COMPLETED"
    await command(cluster, "artifacts", "get", run.id, str(tmp_path / "got"))
    assert next(tmp_path.glob("got/**/small/217")).read_text() == "217\n"
    for name in ("blob_bytes_received", "blob_bytes_sent", "object_bytes_read"):
        assert metric(cluster, f"titan_{name}_total") == 0
    assert on_masters(cluster) == []

    async def log_is_read_from_the_bucket() -> bool:
        assert (await command(cluster, "logs", run.id, "make")).split()[-1] == "50000"
        return metric(cluster, "titan_object_bytes_read_total") > 0

    await until(log_is_read_from_the_bucket, True)
    for path, content in contents(cluster.data).items():
        assert SECRET_KEY.encode() not in content, path


async def test_values_and_split_projects_go_through_the_bucket(
    cluster: Cluster,
    project: Path,
    lineage: Any,  # noqa: F811
) -> None:
    client = cluster.client
    for number in range(600):
        (project.parent / f"data{number}").write_bytes(os.urandom(20_000))
    for word in ("hello", "hello again"):
        (project.parent / "project.txt").write_text(word)
        script = f'test "$(cat project.txt) $(cat data* | wc -c)" = "{word} 12000000"'
        project.write_text(f"jobs:\n  - id: job\n    command: {script}\n")
        run = await client.runs.submit_yaml(project)
        assert await run.wait(60) == "COMPLETED"
    assert (await client.cluster.storage.locations())[1].blobs > 50  # its parts
    shared = await client.put(lineage.make(1))
    for transient in (False, True):
        with pipeline("values", transient=transient) as p:
            last = lineage.turn(lineage.turn(lineage.make(2)))
            both = lineage.summary(lineage.turn(shared), last)
            final = lineage.turn(last)
        run = await client.submit_pipeline(p)
        assert await run.result(both, 60) == lineage.summary(lineage.make(1)[::-1], lineage.make(2))
        assert await run.result(final, 60) == lineage.make(2)[::-1]
    await until(lambda: on_masters(cluster), [])


async def test_a_checkpoint_reaches_the_next_attempt(cluster: Cluster) -> None:
    script = 'cd "$TITAN_CHECKPOINT_DIR"; test "$(wc -l < state)" = 99999 || { seq 99999 > state; false; }'
    run = await cluster.client.runs.submit("resume", [TitanJob("job", command=script, retries=1)])
    assert (await cluster.wait_over(run.id, timeout_s=60)).state == "COMPLETED"
    assert (await cluster.jobs(run.id))["job"].attempts == 2
    assert on_masters(cluster) == []


async def test_an_outage_stops_no_writes_and_fails_no_job(
    cluster: Cluster, minio: Minio, tmp_path: Path
) -> None:
    client, folder = cluster.client, tmp_path / "project"
    folder.mkdir()
    (folder / "run.sh").write_text("true")
    bundle = await client.artifacts.upload_folder(folder)
    before = await publish(client, tmp_path / "before")
    minio.kill()

    during = await publish(client, tmp_path / "during")
    assert await read(client, tmp_path / "during") == during
    async with AsyncClient(cluster.addresses, deadline=3) as impatient:
        with pytest.raises(Unavailable, match="cannot reach object storage"):
            await read(impatient, tmp_path / "before")
    job = TitanJob("job", command="sh run.sh", bundle=bundle, retries=0)
    run = await client.runs.submit("waits", [job])
    await cluster.wait_until(
        client.cluster.storage.locations, lambda found: found[1].problem, timeout_s=60
    )
    code, out, _ = await titan("doctor", "--masters", cluster.addresses[0])
    assert code
    assert "cannot reach object storage" in out
    why = await cluster.wait_until(
        lambda: client.jobs.why(run.id, "job"),
        lambda found: found.code == "object_storage",
        timeout_s=30,
    )
    assert "cannot reach object storage" in why.text
    await asyncio.sleep(45)  # longer than any retry inside one transfer
    assert not (await cluster.run_view(run.id)).over, await cluster.jobs(run.id)

    await minio.start()
    assert (await cluster.wait_over(run.id, timeout_s=90)).state == "COMPLETED"
    await until(lambda: on_masters(cluster), [])
    assert await read(client, tmp_path / "before") == before
    assert await read(client, tmp_path / "during") == during


async def test_a_migration_outlives_its_leader(
    cluster: Cluster, minio: Minio, tmp_path: Path
) -> None:
    client, files = cluster.client, [tmp_path / f"file{number}" for number in range(40)]
    contents = [await publish(client, file) for file in files]
    await client.cluster.storage.use("masters", migrate=True)
    await cluster.wait_until(
        client.cluster.storage.locations, lambda found: found[0].blobs, timeout_s=60
    )
    await cluster.kill_leader()
    assert [await read(client, file) for file in files] == contents
    await until(lambda: minio.keys("data"), [])
    assert [await read(client, file) for file in files] == contents


async def test_a_large_upload_outlives_its_leader_in_bounded_memory(
    cluster: Cluster, tmp_path: Path
) -> None:
    file, processes = tmp_path / "large", [psutil.Process()]
    with file.open("wb") as sparse:
        sparse.truncate(int(os.environ.get("TITAN_TEST_OBJECT_MIB", "600")) * MIB)
    leader = await cluster.leader()
    processes += [psutil.Process(one.pid) for one in cluster.masters if one is not leader]
    before = [one.memory_info().rss for one in processes]
    upload = asyncio.create_task(cluster.client.artifacts.publish("large", file))
    await until(lambda: any(tmp_path.glob("minio/data/.minio.sys/tmp/*/*/part.1")), True)
    await cluster.kill_leader()
    digest, content, peak = await upload, hashlib.sha256(), before
    async for piece in cluster.client._session.blobs._pieces(GetBlob(digest=Digest(digest))):
        content.update(piece)
        peak = [max(most, one.memory_info().rss) for most, one in zip(peak, processes, strict=True)]
    assert content.hexdigest() == digest
    assert max(most - first for most, first in zip(peak, before, strict=True)) < 100 * MIB
    assert on_masters(cluster) == []


async def test_a_job_fails_on_a_corrupt_input(
    cluster: Cluster, minio: Minio, tmp_path: Path
) -> None:
    (folder := tmp_path / "project").mkdir()
    (folder / "run.sh").write_text("true")
    bundle = await cluster.client.artifacts.upload_folder(folder)
    (key,) = [one for one in await minio.keys("data") if bundle in one]
    await minio.request("PUT", f"data/{key}", (await minio.request("GET", f"data/{key}"))[::-1])
    job = TitanJob("job", command="sh run.sh", bundle=bundle, retries=0)
    run = await cluster.client.runs.submit("corrupt", [job])
    assert (await cluster.wait_over(run.id, timeout_s=60)).state == "FAILED"
    assert "is corrupt in object storage" in (await cluster.jobs(run.id))["job"].reason


async def test_released_clients_and_workers_use_the_bucket(
    cluster: Cluster, project: Path, tmp_path: Path
) -> None:
    env = {**os.environ, **checkout(LATEST)}
    data = await publish(cluster.client, tmp_path / "file")
    for index in range(len(cluster.workers)):
        await cluster.kill_worker(index)
    at = ("--masters", ",".join(cluster.addresses))
    worker = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "titan.cli.main", "worker", *at, "--data", tmp_path / "old",
        env=env, cwd=tmp_path,
    )  # fmt: skip
    try:
        code, out, err = await titan("run", str(project), *at, env=env, cwd=tmp_path, timeout_s=120)
    finally:
        worker.terminate()
        await worker.wait()
    assert code == 0, out + err
    await until(lambda: on_masters(cluster), [])
    program = (
        "import sys; from titan.sdk import TitanClient; c = TitanClient(masters=sys.argv[1]); "
        "import titan; assert titan.__version__ == '0.7.0'; c.get_artifact('file', 'by-released')"
    )
    client = await asyncio.create_subprocess_exec(
        sys.executable, "-c", program, at[1], env=env, cwd=tmp_path
    )
    assert await client.wait() == 0
    assert (tmp_path / "by-released").read_bytes() == data


@pytest.mark.parametrize("scheduled", [True, False])
async def test_a_backup_restores_without_the_bucket(
    cluster: Cluster, minio: Minio, tmp_path: Path, scheduled: bool
) -> None:
    data, place = await publish(cluster.client, tmp_path / "file"), str(tmp_path / "backups")
    if scheduled:
        await cluster.client.cluster.backups.set(place, every=3600)
        (plan,) = await cluster.wait_until(
            cluster.client.cluster.backups.get, lambda plans: plans[0].done_ms, timeout_s=60
        )
        assert (plan.new_files, plan.left_out_count) == (1, 0)
    else:
        await command(cluster, "cluster", "backups", "create", "--to", place)
    minio.kill()
    machines, [(port, _)] = Machines(tmp_path), quiet_ports(1)
    listen = ("--listen", f"127.0.0.1:{port}")
    keys = ("--keyring", str(next(cluster.data.glob("*/keyring.json"))))
    code, out, err = await titan(
        "cluster", "restore", place, "--data", str(tmp_path / "new"), *listen, *keys
    )
    assert code == 0, out + err
    await machines.start("new", "node", *listen, "--http", "")
    try:
        async with AsyncClient(listen[1]) as client:
            assert await read(client, tmp_path / "file") == data
            await minio.start()
            await until(lambda: _count(client), 1)
    finally:
        await machines.stop()
    assert await read(cluster.client, tmp_path / "file") == data  # the drill has deleted nothing


async def _count(client: AsyncClient) -> int:
    return len(await client.cluster.storage.locations())


async def test_a_restored_cluster_adopts_the_bucket(
    cluster: Cluster, minio: Minio, tmp_path: Path
) -> None:
    data, place = await publish(cluster.client, tmp_path / "file"), str(tmp_path / "backups")
    await command(cluster, "cluster", "backups", "create", "--to", place)
    cluster.kill_all_masters()
    machines, [(port, _)] = Machines(tmp_path), quiet_ports(1)
    listen = ("--listen", f"127.0.0.1:{port}")
    keys = ("--keyring", str(next(cluster.data.glob("*/keyring.json"))))
    words = (place, "--data", str(tmp_path / "new"), "--leave-objects", *listen, *keys)
    assert (
        "1 files are still read from s3://data/titan"
        in (await titan("cluster", "restore", *words))[1]
    )
    await machines.start("new", "node", *listen, "--http", "")
    try:
        async with AsyncClient(listen[1]) as client:
            assert await read(client, tmp_path / "file") == data
            assert [one.state for one in await client.cluster.storage.locations()] == [
                "current",
                "detached",
            ]
            await client.cluster.storage.use("s3://data/titan", adopt=True, **minio.options)
            found = await client.cluster.storage.locations()
            assert [(one.state, one.blobs) for one in found] == [("readable", 0), ("current", 1)]
    finally:
        await machines.stop()


async def test_with_tls_a_caller_gets_urls_only_for_its_own_blobs(
    minio: Minio, project: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    machines = Machines(tmp_path)
    try:
        at = await machines.found()
        credentials = next((tmp_path / "ann").rglob("certificate-and-key.pem")).parent
        monkeypatch.setenv("TITAN_CREDENTIALS", str(credentials))
        async with AsyncClient(at[1]) as admin:
            await admin.secrets.set("S3_KEY", SECRET_KEY)
            use = ("cluster", "storage", "use", "s3://data", "--endpoint", minio.endpoint, *at)
            use += ("--access-key", ACCESS_KEY, "--secret-name", "S3_KEY")
            assert "certificate is not trusted" in (await machines.titan(*use))[1]
            code, said = await machines.titan(*use, "--ca-file", str(minio.ca_file))
            assert code == 0, said
            code, said = await machines.titan("run", str(project), *at)
            assert code == 0, said
            assert not digests_in(tmp_path / "m1")
            job = TitanJob("job", command="true", secrets=["S3_KEY"])
            with pytest.raises(Conflict, match="reserved for object storage") as refused:
                await admin.runs.submit("refused", [job])
            assert refused.value.reason == "secret_unavailable"
            digest = Digest(hashlib.sha256(await publish(admin, tmp_path / "file")).hexdigest())
            await _urls_grant_one_thing(admin, minio, digest)
        role = ("--role", "submitter", "--in-namespace", "other")
        said = (await machines.titan("users", "invite", "eve", *role, *at))[1]
        token = re.search(r"titan-join-\S+", said)
        assert token, said
        assert (await machines.titan("login", at[1], "--token", token[0], person="eve"))[0] == 0
        credentials = next((tmp_path / "eve").rglob("certificate-and-key.pem")).parent
        monkeypatch.setenv("TITAN_CREDENTIALS", str(credentials))
        async with AsyncClient(at[1], namespace="other") as eve:
            with pytest.raises(NotFound):
                await eve._session.blobs.read(digest)
            with pytest.raises(AccessDenied):
                await eve.cluster.storage.use("s3://data", **minio.options)
            await eve.artifacts.publish("file", tmp_path / "file")  # proves that she has it
            assert await read(eve, tmp_path / "file") == (tmp_path / "file").read_bytes()
    finally:
        await machines.stop()


async def _urls_grant_one_thing(client: AsyncClient, minio: Minio, digest: Digest) -> None:
    (span,) = [
        one
        async for one in client._session.transport.stream(
            lambda: GetBlob(digest=digest, direct=True)
        )
    ]
    assert SECRET_KEY not in span.urls[0]
    for method, url in (("DELETE", span.urls[0]), ("GET", span.urls[0].replace(digest, "0" * 64))):
        with pytest.raises(StoreRefused, match="403"):
            await minio.fetch(method, url)
    grant = await client._session.transport.call(StartObject(digest=digest, size=5))
    with pytest.raises(StoreRefused, match="400"):
        await minio.fetch("PUT", grant.url, b"other", **grant.headers)


async def test_wrong_settings_are_refused_with_their_cause(cluster: Cluster, minio: Minio) -> None:
    await cluster.client.secrets.set("WRONG", "wrong-secret")
    for url, options, cause in (
        ("s3://absent", {}, "NoSuchBucket"),
        ("s3://data", {"secret": "WRONG"}, "SignatureDoesNotMatch"),
        ("s3://data", {"secret": "UNSET"}, "secret UNSET not found"),
        ("s3://data", {"access_key": "nobody"}, "InvalidAccessKeyId"),
    ):
        with pytest.raises(UserError, match=cause):
            await cluster.client.cluster.storage.use(url, **minio.options | options)
    await cluster.client.cluster.storage.use("s3://data/titan/", min_size="1MiB", **minio.options)
    assert [one.min_bytes for one in await cluster.client.cluster.storage.locations()] == [0, MIB]


async def test_a_refusal_has_the_servers_words(cluster: Cluster, minio: Minio) -> None:
    with pytest.raises(UserError, match="404 NoSuchBucket: The specified bucket does not exist"):
        await cluster.client.cluster.storage.use("s3://absent/titan", **minio.options)
