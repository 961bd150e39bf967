"""Except on a local cluster, a worker that root starts runs no job as root unless it is asked to."""

from __future__ import annotations

import asyncio
import sys
import tempfile
from pathlib import Path

import pytest

from tests.cluster.cluster import NO_ENGINE, Member, titan, wait_until
from tests.cluster.secure import running_securely
from tests.exec.other_users import why_no_job_users
from titan.cli.local import quiet_ports
from titan.cli.servers.default_job_user import with_job_user
from titan.exec.config import WorkerConfig

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.skipif(bool(why_no_job_users()), reason=why_no_job_users()),
]


@pytest.fixture(autouse=True)
def without_a_default(monkeypatch):
    monkeypatch.delenv("TITAN_RUN_AS", raising=False)


@pytest.mark.parametrize(("options", "is_root"), [((), False), (("--run-as", "root"), True)])
def test_jobs_are_root_only_on_request(options, is_root, tmp_path):
    with running_securely(*options) as secure:
        command = f'test -w "$HOME"; id -u; ls {secure.folder}/master/tls >/dev/null || echo closed'
        for namespace in ("default", "red"):
            asking = secure.titan("admin", "run", "--", command, namespace=namespace, cwd=tmp_path)
            code, out, err = asyncio.run(asking)
            assert code == 0, out + err
            assert ("0" in out.split(), "closed" not in out.split()) == (is_root, is_root)


@pytest.mark.parametrize("closed", ["--data", "--python"])
async def test_what_the_job_user_cannot_reach_is_refused_at_the_start(closed, tmp_path):
    tmp_path.chmod(0o700)
    (tmp_path / "python").symlink_to(sys.executable)
    with tempfile.TemporaryDirectory() as data:
        given = {"--data": data, closed: str(tmp_path / closed.lstrip("-"))}
        words = [word for pair in given.items() for word in pair]
        code, _, err = await titan("worker", "--masters", "127.0.0.1:1", "--token", "t", *words)
    assert (code, "--run-as root" in err) == (2, True), err


@pytest.mark.parametrize(
    ("options", "is_root"), [((), True), (("--insecure",), False)], ids=["local", "insecure"]
)
async def test_jobs_stay_root_only_on_a_local_cluster(options, is_root, tmp_path):
    address, http = (f"127.0.0.1:{port}" for port in quiet_ports(1)[0])
    with tempfile.TemporaryDirectory() as data:
        Path(data).chmod(0o755)
        words = {
            "worker": ("--masters", address, *NO_ENGINE),
            "master": ("--listen", address, "--http", http, *options),
        }
        members = [
            Member(kind, [kind, "--data", f"{data}/{kind}", *own], log=tmp_path / f"{kind}.log")
            for kind, own in words.items()
        ]
        try:
            for member in members:
                member.start()
            await wait_until(
                lambda: titan("workers", "--masters", address),
                lambda said: "online" in said[1],
                timeout_s=40,
            )
            code, out, err = await titan("run", "--masters", address, "--", "id -u", cwd=tmp_path)
        finally:
            for member in members:
                member.kill()
    assert (code, "0" in out.split()) == (0, is_root), out + err


def test_a_master_on_another_machine_gets_no_root_jobs_even_if_it_does_not_say_so():
    with tempfile.TemporaryDirectory() as data:
        config = WorkerConfig(masters=("m.example:9090",), data_dir=Path(data))
        assert with_job_user(config).run_as in ("nobody", "titan-job")
