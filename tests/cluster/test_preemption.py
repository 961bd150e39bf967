"""What need not run now, and what need not run again."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]
TRAIN = """
cd $TITAN_CHECKPOINT_DIR
[ -e step ] && exit 0
trap 'echo 7 > step; exit 1' TERM
touch READY
while true; do sleep 0.05; done
"""


async def test_a_displaced_job_goes_on_from_what_it_wrote_last(
    shared: Cluster, tmp_path: Path
) -> None:
    client, ready = shared.client, tmp_path / "ready"
    command = TRAIN.replace("READY", str(ready))
    job = TitanJob("train", command=command, preemptible=True, retries=0, resources={"slots": 2})
    slow = await client.runs.submit("slow", [job])

    async def has_begun() -> bool:
        return ready.exists()

    await shared.wait_until(has_begun, bool, timeout_s=20)
    urgent = await client.runs.submit("urgent", [TitanJob("now", command="true", priority=5)])
    assert (await shared.wait_over(urgent.id, timeout_s=30)).state == "COMPLETED"
    assert (await shared.wait_over(slow.id, timeout_s=30)).state == "COMPLETED"
    seen = await client.jobs.get("train", run=slow)
    assert [one.cause for one in seen.history] == ["preempted", ""]
    assert seen.retries_used == 0


async def test_a_result_is_used_again_until_the_code_changes(
    shared: Cluster, tmp_path: Path
) -> None:
    client, project = shared.client, tmp_path / "project"
    project.mkdir()
    jobs = "[{id: a, file: count.py, cache: 1h, artifacts: {out: [made]}}]"
    (project / "p.yaml").write_text(f"name: p\njobs: {jobs}\n")
    attempts = []
    for code in ("1", "1", "2"):
        (project / "count.py").write_text(f"open('made', 'w').write('{code}')\n")
        run = await client.runs.submit_yaml(project / "p.yaml")
        assert (await shared.wait_over(run.id, timeout_s=30)).state == "COMPLETED"
        attempts.append((await client.jobs.get("a", run=run)).attempts)
        made = await client._session.artifacts.fetch("a:made", tmp_path / code, run)
        assert made is not None
        assert Path(made).read_text() == code
    assert attempts == [1, 0, 1]
