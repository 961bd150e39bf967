"""A service without a port as a real process: its stop signal, and stop-first updates."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster, titan
from tests.cluster.pipelines import write_pipeline
from titan.errors import DeployFailed

pytestmark = pytest.mark.cluster

SUPERVISOR = """
(trap 'echo $V child >> $LOG; exit' USR1; echo $V start$TITAN_PORT >> $LOG; while :; do sleep 0.1; done) &
trap 'sleep 0.7; echo $V main >> $LOG; exit' USR1
wait
"""


async def test_a_singleton_exits_by_its_own_signal_before_the_next_version_starts(
    shared: Cluster, tmp_path: Path
) -> None:
    log = tmp_path / "log"
    for version in "v1", "v2":
        beat = {"id": "beat", "type": "service", "command": SUPERVISOR, "port": "none"}
        beat |= {"env": {"V": version, "LOG": str(log)}, "health": {"min_healthy": 0.5}}
        beat |= {"update": "stop_first", "stop_signal": "USR1", "stop_scope": "main"}
        file = write_pipeline(tmp_path / "beat.yaml", [beat])
        await shared.client.services.deploy(file)
    code, out, _ = await titan("services", "stop", str(file), "--masters", shared.addresses[0])
    assert (code, out) == (0, "stopped: beat\n")
    said = log.read_text().splitlines()
    assert said == [f"{v} {what}" for v in ("v1", "v2") for what in ("start", "main", "child")]


async def test_after_a_bad_secret_the_deployed_version_is_explained_and_unchanged(
    shared: Cluster, tmp_path: Path
) -> None:
    client = shared.client
    queue = {"id": "queue", "type": "service", "port": "none", "health": {"min_healthy": 1}}
    queue |= {"command": "test $T = good-value && sleep 999", "env": {"T": "${{ secrets.T }}"}}
    file = write_pipeline(tmp_path / "queue.yaml", [queue])
    await client.secrets.set("T", "good-value")
    good = await client.services.deploy(file)
    await client.secrets.set("T", "wrong-value")
    with pytest.raises(DeployFailed):
        await client.services.deploy(file)
    assert (await client.jobs.why("queue")).run == good.id
    for _ in range(2):
        await client.secrets.set("T", "good-value")
        assert [one.action for one in await client.services.plan(file)] == ["keep"]
    await client.services.stop_all(file)
