"""People, workers and backups of a secure cluster, with real processes."""

import asyncio
import contextlib
import hashlib
import io
import re
import shutil

import pytest

from tests.cluster.test_safe_cluster import machines  # noqa: F401
from tests.master.one_master import one_master
from titan.api.files import ArtifactView, GetArtifact, PublishArtifact
from titan.cli.local import quiet_ports
from titan.errors import AccessDenied, Conflict, NotFound
from titan.sdk import AsyncClient

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


@pytest.fixture
async def site(machines, monkeypatch):  # noqa: F811
    """One master, one worker and the admin ann."""
    _, machines.address = await machines.found()
    machines.env["TITAN_MASTERS"] = machines.address

    async def run(*words, code=0, person="ann"):
        found, said = await machines.titan(*map(str, words), person=person)
        assert found == code, said
        return said

    def client(owner, masters=machines.address, **options):
        folder = next((machines.folder / owner).rglob("roots.pem")).parent
        monkeypatch.setenv("TITAN_CREDENTIALS", str(folder))
        made = AsyncClient(masters, **options)
        stack.push_async_callback(made.close)
        return made

    async with contextlib.AsyncExitStack() as stack:
        machines.run, machines.client = run, client
        yield machines


async def test_people_come_and_go_and_reach_only_their_own_files(site, tmp_path):
    ann, login = site.client("ann"), ("login", site.address)
    token = await ann.users.invite("al", role="submitter", in_namespaces=["a"])
    assert "as al" in await site.run(*login, "--token", token, person="al")
    await ann.users.set("bo", role="submitter", in_namespaces=["b"], password="long pässword")
    password, ca = tmp_path / "password", (await ann.cluster.ca.get())[0].digest
    by_password = (*login, "--username", "bo", "--password-file", password, "--ca-fingerprint", ca)
    for text, code in (("wrong", 77), ("long pässword\r\n", 0)):
        password.write_text(text, encoding="utf-16")
        await site.run(*by_password, person="bo", code=code)

    # The worker gets the files of its attempts, and nothing afterwards.
    (tmp_path / "p").mkdir()
    (tmp_path / "p" / "p.yaml").write_text("""
name: p
jobs:
  - {id: one, command: "printf private > f", artifacts: {out: [f]}}
  - {id: two, command: "grep private f", depends_on: [one], artifacts: {in: ["one:f"]}}
""")
    await site.run("run", tmp_path / "p" / "p.yaml", person="bo")
    for text in ("one", "one", "two"):  # a new, a held and a changed project
        (tmp_path / "p" / "g").write_text(text)
        with contextlib.chdir(tmp_path / "p"):
            await site.run("run", "--", "grep", text, "g", person="bo")
    al, bo, worker = map(site.client, ("al", "bo", "w1"))
    digest = hashlib.sha256(b"private").hexdigest()
    assert (await bo._session.blobs.load(digest), bo.namespace) == (b"private", "b")
    for request in (worker._session.blobs.load(digest), worker.store.get("k"), worker.get_fleet()):
        with pytest.raises(AccessDenied, match="only what its attempts need"):
            await request

    # Another namespace needs the content, not just the digest.
    with pytest.raises(NotFound):
        await al._session.blobs.load(digest)
    publish = PublishArtifact(key="k", digest=digest, name="f", mode=0o644)
    with pytest.raises(Conflict, match="upload it first"):
        await al._session.write(publish)
    with pytest.raises(Conflict, match="does not match"):
        await al._session.blobs.put(digest, 7, lambda: io.BytesIO(b"a guess"))
    await al._session.blobs.put(digest, 7, lambda: io.BytesIO(b"private"))
    await al._session.write(publish)

    # An artifact can still be downloaded if it is deleted after the lookup.
    colleague = site.client("ann", namespace="a")
    await colleague.artifacts.publish("k", password)
    seen = await al._session.read(GetArtifact(key="k"), ArtifactView)
    await colleague.artifacts.delete("k")
    assert await al._session.blobs.load(seen.digest) == password.read_bytes()

    # A master of another cluster in the list is skipped.
    async with one_master(tmp_path / "wiped", tls=True) as wiped:
        assert (
            await site.client("al", [wiped.config.listen, site.address]).who_am_i()
        ).name == "al"

    # A cloned worker uses its new token, and is bound by it.
    shutil.copytree(tmp_path / "w1" / "tls", tmp_path / "clone" / "tls")
    await site.start(
        "clone", "worker", "--token", await ann.tokens.create("worker", in_namespaces="a")
    )
    await site.until("workers", says="accepts only jobs of a")

    # An admin can step down.
    await site.run(*login, "--token", await ann.users.invite("cy", role="admin"), person="cy")
    said = await site.run("users", "set", "cy", "--role", "viewer", person="cy")
    assert "no longer an admin" in said

    # The only admin loses her laptop.
    said = await site.run(
        "users", "recover", "ann", "--revoke", "--data", tmp_path / "m1", person="root"
    )
    with pytest.raises(AccessDenied, match="revoked"):
        await ann.trust()
    await site.run(*login, "--token", re.search(r"titan-join\S+", said)[0], person="new")
    audit = await site.run("audit", person="new")
    assert re.search(r"master certificate: .* security.recover +ann", audit)
    assert re.search(r"al \(token of ann\) +security.use_token", audit)


async def test_a_backup_restores_with_its_recovery_key_after_rotations(site, tmp_path):
    ann, key, backups = site.client("ann"), tmp_path / "key", tmp_path / "backups"
    await ann.secrets.set("S", "a secret value")
    stale = shutil.copy(tmp_path / "m1" / "keyring.json", tmp_path / "stale")
    await site.run("cluster", "recovery-key", "create", "--output", key)
    await ann.secrets.rotate()
    await site.run("cluster", "backups", "create", "--to", backups)
    await ann.secrets.rotate()
    assert "out of date" in await site.run("cluster", "ca", "rotate")
    await site.run("whoami")  # her certificate is of the new CA now
    [(port, _)] = quiet_ports(1)
    address = f"127.0.0.1:{port}"
    node = ("node", "--listen", address, "--http", "")
    restore = ("cluster", "restore", backups, "--listen", address, "--data")

    assert "secret S" in await site.run(*restore, tmp_path / "bare", "--keyring", stale, code=69)
    await site.run(*restore, tmp_path / "bare", "--allow-missing-keys")
    assert await asyncio.wait_for((await site.start("bare", *node)).wait(), 60) != 0
    await site.said("bare", "hint: restore with --recovery-key")

    current = tmp_path / "m1" / "keyring.json"
    await site.run(*restore, tmp_path / "new", "--recovery-key", key, "--keyring", current)
    await site.start("new", *node)
    await site.until("cluster", "ca", "--masters", address, says="leaves")
    assert (await site.client("ann", address).cluster.recovery_key.get()).unreadable == ()

    shutil.copy(stale, tmp_path / "bare" / "keyring.json")
    site.running[-1].terminate()
    await site.running[-1].wait()
    await site.start("bare", *node)
    doctor = ("doctor", "--masters", address, "--data", str(tmp_path / "bare"))
    await site.until(*doctor, says="1 cannot be decrypted: S", person="root")
