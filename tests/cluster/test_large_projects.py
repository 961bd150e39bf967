"""Large projects on real processes: edits, caches and a released worker."""

import random
import tarfile

import pytest

from tests.cluster.cluster import Cluster, running
from tests.cluster.test_upgrade import LATEST, checkout, replace
from tests.spec.test_split_bundles import generate
from titan.api.pipelines import GetPipeline, PipelineView

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(180),
    pytest.mark.usefixtures("stat_indexes"),
]

PIPELINE = """jobs:
  - {id: spoil, command: "echo spoiled > value; rm -r d1; touch stray"}
  - {id: show, command: "cat value; ls d1 | wc -l; test ! -e stray", depends_on: [spoil]}
  - {id: cached, command: "date +%s%N > $TITAN_OUTPUT", cache: {for: 1h, files: ["d2/*"]}}
"""


async def test_edits_reach_current_and_released_workers(tmp_path):
    project = generate(tmp_path / "project")
    (project / "p.yaml").write_text(PIPELINE)
    async with running(Cluster(tmp_path / "c", masters=1, workers=1, slots=1)) as cluster:
        client = cluster.client

        async def run_with(value):
            (project / "value").write_text(f"{value}\n")
            run = await client.runs.submit_yaml(project / "p.yaml")
            assert await run.wait(60) == "COMPLETED"
            assert (await client.jobs.logs(run, "show")).split() == [value, "30"]
            return await client.jobs.result(run, "cached")

        first = await run_with("one")
        sent = client.bytes_uploaded
        assert await run_with("two") == first
        assert client.bytes_uploaded - sent < sent / 5
        (project / "d2" / "f2.py").write_bytes(random.randbytes(4000))
        assert await run_with("six") != first

        await client.pipelines.set("saved", project / "p.yaml")
        saved = await client._session.read(GetPipeline(name="saved"), PipelineView)
        await client._session.blobs.get_bundle(saved.bundle, tmp_path / "tar")
        with tarfile.open(tmp_path / "tar") as archive:
            assert archive.extractfile("value").read() == b"six\n"

        worker, env = cluster.workers[0], checkout(LATEST)
        cluster.workers[0] = await replace(worker, worker.with_options(env=env))
        await run_with("ten")
