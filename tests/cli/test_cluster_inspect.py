"""`titan cluster inspect` on the files that real members write."""

from __future__ import annotations

import asyncio
import io
import json
import tarfile
import zlib
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from tests.fsm.driver import MachineDriver, job
from tests.golden.replay import FOLDER, entries_of, member_node
from titan import limits
from titan.api.coordination import KvPut
from titan.cli.operate.cluster import inspect
from titan.consensus.digests import Digests, Diverged
from titan.errors import UserError
from titan.master.state.replica import Replica


def inspected(*words: object, code: int = 0) -> Any:
    for more in ([], ["--json"]):
        done = CliRunner().invoke(inspect, [*map(str, words), *more], catch_exceptions=False)
        assert done.exit_code == code, done.output
        assert "confidential" not in done.output
    return json.loads(done.output)


async def write(home: Path, log: list[bytes], *, snapshot_at: int = 0, lose: str = "") -> Path:
    replica, fatal = Replica(), []
    node = member_node(home / "raft", replica, fatal=fatal)
    await node.open()
    async with asyncio.timeout(10):
        while not node.status.is_ready:
            await asyncio.sleep(0.01)
    for number, payload in enumerate(log, start=1):
        applied = asyncio.ensure_future(node.propose(payload))
        while not (applied.done() or fatal):  # a member that stops does not reply
            await asyncio.wait([applied], timeout=0.05)
        if number == snapshot_at:
            replica.state.kv.pop(lose, None)
            await node.backup(timeout_s=10)
    await node.close()
    return home


@pytest.fixture
def log() -> list[bytes]:
    machine = MachineDriver()
    machine.submit([job("a")])
    for key in ("größe", "b", "c"):
        machine.do(KvPut(key=key, value=b"confidential"))
    return machine.log


@pytest.mark.parametrize("version", ["v2", "v6"])
def test_released_data_is_read_and_left_unchanged(tmp_path: Path, version: str) -> None:
    packed = zlib.decompress((FOLDER / version / "member.tar.z").read_bytes())
    with tarfile.open(fileobj=io.BytesIO(packed)) as tar:
        tar.extraction_filter = getattr(tarfile, "data_filter", None)  # since 3.11.4
        tar.extractall(tmp_path)
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    expected = json.loads((FOLDER / version / "expected.json").read_text())["member"]
    assert inspected(tmp_path)["digest"] == expected["digest"]
    assert inspected(next(tmp_path.glob("snapshot-*")))["tables"]["sessions"]["rows"]
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


async def test_the_table_and_key_that_differ_are_named(tmp_path: Path, log: list[bytes]) -> None:
    good = await write(tmp_path / "good", log)
    bad = await write(tmp_path / "bad", log, snapshot_at=5, lose="größe")
    found = inspected(good, "--compare", bad, code=1)
    assert found["different_tables"] == {"kv": {"count": 1, "keys": ["größe"]}}
    assert found["left"]["commands"]["kv.put"] == 3


async def test_a_diverged_master_leaves_its_state_for_inspection(
    tmp_path: Path, log: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    good = await write(tmp_path / "good", log)

    def lose_a_key(replica: Replica) -> bytes:
        del replica.state.kv["b"]
        return b"?"

    def outvote(*_: object) -> None:
        raise Diverged

    with monkeypatch.context() as patch:
        patch.setattr(limits, "DIGEST_EVERY_ENTRIES", inspected(good)["index"])
        patch.setattr(Replica, "digest", property(lose_a_key))
        patch.setattr(Digests, "ours", outvote)
        bad = await write(tmp_path / "bad", log)
    found = inspected(good, "--compare", bad, code=1)
    assert found["different_tables"] == {"kv": {"count": 1, "keys": ["b"]}}


async def test_lag_and_snapshot_position_are_not_differences(tmp_path: Path) -> None:
    log = entries_of(FOLDER / "v6/entries-5.z")[:400]
    ahead = await write(tmp_path / "ahead", log, snapshot_at=300)
    behind = await write(tmp_path / "behind", log[:350])
    found = inspected(ahead, "--compare", behind)
    assert found["left"]["index"] == found["right"]["index"]
    assert "sessions" in found["changed_later"]


async def test_damage_is_reported_and_the_rest_is_read(tmp_path: Path, log: list[bytes]) -> None:
    snapshot = next((await write(tmp_path, log, snapshot_at=5)).glob("raft/snapshot-*"))
    snapshot.write_bytes(snapshot.read_bytes()[:-40])
    found = inspected(tmp_path, code=1)
    assert snapshot.name in found["problems"][0]
    assert found["tables"]["kv"]["rows"] == 3


def test_other_paths_are_refused_with_the_cause(tmp_path: Path) -> None:
    (tmp_path / "text").write_text("this is some other file")
    for name, cause in (("", "no journal"), ("absent", "No such file"), ("text", "not a snapshot")):
        with pytest.raises(UserError, match=cause):
            inspected(tmp_path / name)
