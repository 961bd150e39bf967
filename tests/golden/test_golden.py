"""What earlier versions wrote still leads to the same state, and what later ones write stops us."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

import msgpack
import msgspec
import pytest

from tests.consensus.freezing import Freezing
from tests.golden.replay import FOLDER, entries_of, member_node, took_effect
from titan.api.commands import ENTRY_FORMAT, KINDS, VERSION
from titan.errors import Fatal
from titan.master.state.replica import Replica

BROKEN = f"""a log of a released version leads to another state: do the new only from a new version on, see
titan/fsm/DESIGN.md (version {VERSION} itself, while it is not released: tests.golden.record --again)"""
VERSIONS = sorted(
    (path.parent.name for path in FOLDER.glob("v*/expected.json")), key=lambda name: int(name[1:])
)


@pytest.mark.parametrize("version", VERSIONS)
def test_a_recording_leads_to_the_recorded_state(version: str) -> None:
    hash_seed = f"471{version.removeprefix('v')}"  # not that of the process that recorded it
    replay = subprocess.run(
        [sys.executable, "-m", "tests.golden.replay", str(FOLDER / version)],
        env={**os.environ, "PYTHONHASHSEED": hash_seed}, cwd=FOLDER.parent.parent,
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert replay.returncode == 0, replay.stderr
    expected = json.loads((FOLDER / version / "expected.json").read_text())
    assert json.loads(replay.stdout) == expected, BROKEN


def test_the_newest_recording_has_every_command_of_its_version() -> None:
    recorded: set[type[msgspec.Struct]] = set()
    for path in FOLDER.glob(f"{VERSIONS[-1]}/entries-*.z"):
        recorded |= took_effect(entries_of(path))
    due = {kind for kind in KINDS if kind.since <= len(VERSIONS)}
    assert not due - recorded


def test_every_version_before_this_one_is_recorded() -> None:
    recorded = VERSIONS[: VERSION - 1]
    assert recorded == [f"v{number}" for number in range(1, VERSION)], "see tests/golden/record.py"


class Newer:
    """The machine of a version to come: it takes what this one does not know."""

    digest = bytes(32)

    def advance(self, index: int, payload: bytes) -> bool:
        return True

    def apply(self, index: int, payload: bytes) -> None:
        pass

    def freeze(self) -> Freezing:
        return Freezing([])

    def restore(self, blocks: Iterable[bytes]) -> None:
        pass


@pytest.mark.parametrize(
    "entry",
    [
        [ENTRY_FORMAT, 1, 1, [[{"!": "kv.teleport", "key": "a"}]]],
        [ENTRY_FORMAT + 1, 1, 1, []],
        "not an entry at all",
    ],
    ids=["unknown command", "newer format", "something else"],
)
async def test_an_entry_of_a_newer_version_stops_the_master(tmp_path: Path, entry: object) -> None:
    node = member_node(tmp_path, Newer(), fatal=[])
    await node.open()
    async with asyncio.timeout(10):
        while not node.status.is_ready:
            await asyncio.sleep(0.01)
    await node.propose(msgpack.packb(entry))
    await node.close()
    fatal: list[Fatal] = []
    replica = Replica()
    older = member_node(tmp_path, replica, fatal=fatal)
    await older.open()
    async with asyncio.timeout(10):
        while not fatal:
            await asyncio.sleep(0.01)
    assert "too old for entry" in str(fatal[0])
    assert "the other masters run" in fatal[0].hint
    assert replica.state.index == 0
    await older.close()
