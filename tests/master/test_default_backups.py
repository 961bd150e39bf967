"""A backup that was set up without any option restores everything, and a restore without keys fails."""

import shutil
from pathlib import Path

import pytest

from tests.cluster.cluster import wait_until
from tests.fsm.driver import MachineDriver
from tests.fsm.test_attention import listed
from tests.master.one_master import one_master
from tests.master.test_restored_copy import titan
from titan.api.backups import PlanBackups, SetRecoveryKey
from titan.errors import Unavailable
from titan.sdk import AsyncClient


@pytest.fixture
def keys(tmp_path, monkeypatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state/titan/recovery-keys"


@pytest.mark.parametrize("verb", [("set", "--every", "1h"), ("create",)], ids=["set", "create"])
async def test_a_default_backup_restores_its_secrets(tmp_path, keys, verb, capsys):
    place, new = tmp_path / "backups", tmp_path / "new"
    async with (
        one_master(tmp_path / "old", is_real=True) as master,
        AsyncClient(master.config.listen) as client,
    ):
        await client.secrets.set("A", "value")
        assert await titan("cluster", "backups", *verb, "--to", place, at=master.config.listen) == 0

        async def is_made():
            return list(place.glob("states/*.titan"))

        await wait_until(is_made, bool, timeout_s=60)
    (key,) = keys.iterdir()
    assert str(key) in capsys.readouterr().out
    assert key.stat().st_mode & 0o777 == 0o600
    saved = shutil.move(key, tmp_path / "saved")

    restore = ("cluster", "restore", place, "--data")
    assert await titan(*restore, new) == 69
    assert not list(new.glob("*"))
    assert await titan(*restore, tmp_path / "lossy", "--allow-missing-keys") == 0
    assert await titan(*restore, tmp_path / "elsewhere", "--recovery-key", saved) == 0
    shutil.move(saved, key)
    assert await titan(*restore, new) == 0
    assert (new / "keyring.json").is_file()


async def test_a_key_is_saved_before_it_is_used_and_is_never_replaced(tmp_path, keys, monkeypatch):
    async with one_master(tmp_path / "old") as master, AsyncClient(master.config.listen) as client:
        write = client._session.write

        async def interrupted(command, **options):
            await write(command, **options)
            raise Unavailable("interrupted")

        with monkeypatch.context() as patch:
            patch.setattr(client._session, "write", interrupted)
            with pytest.raises(Unavailable):
                await client.cluster.backups.set(str(tmp_path / "b"), every=3600)
        (key,) = keys.iterdir()
        assert await client.cluster.backups.set(str(tmp_path / "b"), every=3600) == key
        assert list(keys.iterdir()) == [key]
        assert (await client.cluster.recovery_key.get()).recovery_key.startswith(key.stem)
        assert (await client.cluster.recovery_key.create(tmp_path / "copy")).startswith(key.stem)
        assert (tmp_path / "copy").read_text() == key.read_text()


async def test_a_cluster_without_keys_needs_none(tmp_path, keys):
    async with one_master(tmp_path / "old") as master:
        create = ("cluster", "backups", "create", "--to", tmp_path / "b")
        assert await titan(*create, at=master.config.listen) == 0
    assert not keys.exists()
    assert await titan("cluster", "restore", tmp_path / "b", "--data", tmp_path / "new") == 0


async def test_a_backup_is_made_but_fails_if_its_key_cannot_be_saved(tmp_path, keys):
    (tmp_path / "state").touch()
    async with one_master(tmp_path / "old") as master, AsyncClient(master.config.listen) as client:
        await client.secrets.set("A", "value")
        create = ("cluster", "backups", "create", "--to", tmp_path / "b")
        assert await titan(*create, at=master.config.listen) == 69
        assert not (await client.cluster.recovery_key.get()).recovery_key
    assert list(tmp_path.glob("b/states/*.titan"))


def test_a_plan_that_leaves_out_keys_needs_attention():
    machine = MachineDriver()
    machine.do(PlanBackups(to="/b", every_ms=3_600_000))
    assert listed(machine) == []
    machine.state.trust.issuer = "a" * 64
    assert len(listed(machine)) == 1
    machine.do(SetRecoveryKey(public_key="b" * 64))
    assert listed(machine) == []


async def test_commands_pass_options_to_the_store(tmp_path, keys, monkeypatch):
    import fsspec.core

    seen, url_to_fs = [], fsspec.core.url_to_fs
    monkeypatch.setattr(
        fsspec.core, "url_to_fs", lambda url, **options: seen.append(options) or url_to_fs(url)
    )
    place, option = tmp_path / "b", ("--option", "anon=false")
    async with one_master(tmp_path / "old") as master:
        create = ("cluster", "backups", "create", "--to", place, *option)
        assert await titan(*create, at=master.config.listen) == 0
    assert await titan("cluster", "backups", "list", place, *option) == 0
    assert await titan("cluster", "backups", "verify", place, *option) == 0
    assert await titan("cluster", "restore", place, "--data", tmp_path / "new", *option) == 0
    assert seen == [{"anon": False}] * 4
    assert await titan("cluster", "backups", "list", place, "--option", "a=${{ secrets.A }}") == 2
