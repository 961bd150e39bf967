"""A worker finds a master's data by what it can reach, whatever the machines are called."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from titan.exec.host.job_user import JobUser
from titan.exec.host.master_data import readable_by_jobs


@pytest.fixture
def master():
    with tempfile.TemporaryDirectory() as name:  # Other users cannot enter pytest's folders.
        folder = Path(name)
        folder.chmod(0o755)
        (folder / "keyring.json").touch(0o600)
        yield folder


def is_readable(folder, *, uid=None, own=Path("/")):
    user = None if uid is None else JobUser("job", uid, (uid,), "/", "/bin/sh")
    return readable_by_jobs([bytes(folder)], own=own, user=user) is not None


def test_only_the_owner_reads_a_masters_data_unless_its_mode_is_open(master):
    other = os.geteuid() + 1
    assert is_readable(master)
    assert is_readable(master, uid=os.geteuid())
    assert not is_readable(master, uid=other)
    (master / "keyring.json").chmod(0o644)
    assert is_readable(master, uid=other)


def test_a_container_may_keep_a_workers_data_at_the_path_of_a_masters(tmp_path):
    (tmp_path / "tls").mkdir()
    assert not is_readable(tmp_path, own=tmp_path)
    assert not is_readable(tmp_path / "missing")


def test_a_worker_inside_a_masters_data_needs_no_word_from_the_leader(master):
    assert is_readable(Path("/elsewhere"), own=master / "launched" / "l.1" / "data")


@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("unshare"), reason="mounts need root")
def test_a_masters_own_mounts_hide_nothing_from_who_can_enter_its_process(tmp_path):
    script = f"mount -t tmpfs none {tmp_path} && touch {tmp_path}/keyring.json && echo && cat"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(["unshare", "--mount", "sh", "-c", script], **pipes) as process:
        assert process.stdout.readline()
        assert not list(tmp_path.iterdir())
        assert is_readable(tmp_path)
    assert not is_readable(tmp_path)
