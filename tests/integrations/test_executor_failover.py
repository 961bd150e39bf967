"""scikit-learn, Dask and a stream give the local results while the leader and a worker are killed."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster, kill, running
from titan.api.calls import GetStream, StreamView

pytestmark = pytest.mark.timeout(300)

# A module beside the script, which reaches the workers only if the caller's project is uploaded.
SLOW = """
import time
from sklearn.linear_model import RidgeClassifier

class SlowRidge(RidgeClassifier):
    def fit(self, X, y):
        time.sleep(0.3)
        return super().fit(X, y)
"""
GRID_SEARCH = """
import joblib, titan.integrations.joblib
from sklearn.datasets import load_iris
from sklearn.model_selection import GridSearchCV
from slow import SlowRidge

def scores(backend):
    with joblib.parallel_config(backend, n_jobs=-1 if backend == "titan" else 24):
        search = GridSearchCV(SlowRidge(), {"alpha": [4.0**n for n in range(-2, 6)]}, error_score="raise")
        results = search.fit(*load_iris(return_X_y=True)).cv_results_
    return [results[f"split{n}_test_score"].tolist() for n in range(5)]

assert scores("titan") == scores("threading")
"""
DASK = """
import time, numpy, dask.array
from titan.integrations.futures import TitanExecutor

def slow(block):
    time.sleep(0.3)
    return block

x = dask.array.random.default_rng(1).random((1000, 1000), chunks=200).map_blocks(slow, dtype=float)
y = (x + x.T).std(axis=0)
with TitanExecutor() as executor:
    remote = y.compute(scheduler=executor)
assert numpy.array_equal(remote, y.compute(scheduler="threads", num_workers=25))
"""
STREAM = """
import time
from titan.sdk import TitanClient, task

@task(serializer="cloudpickle")
def count():
    for number in range(60):
        time.sleep(0.1)
        yield number

calls = [TitanClient().submit(count) for _ in range(2)]
for items in zip(*(call.stream() for call in calls), range(60), strict=True):
    assert len(set(items)) == 1, items
"""


@pytest.mark.parametrize("program", [GRID_SEARCH, DASK, STREAM], ids=["sklearn", "dask", "stream"])
async def test_results_equal_local_ones(program: str, tmp_path: Path, monkeypatch) -> None:
    project = tmp_path / "project"
    project.mkdir()
    (project / "slow.py").write_text(SLOW)
    (project / "main.py").write_text(program)
    async with running(Cluster(tmp_path / "data", masters=3, workers=2, slots=1)) as cluster:
        monkeypatch.setenv("TITAN_MASTERS", ",".join(cluster.addresses))
        script = await asyncio.to_thread(subprocess.Popen, [sys.executable, project / "main.py"])
        try:
            await cluster.wait_until(
                cluster.list_workers, lambda found: all(one.running for one in found), timeout_s=90
            )
            (run, *_) = await cluster.client.runs.list()
            await cluster.wait_until(
                lambda: _progress(cluster, run.id), lambda count: count > 3, timeout_s=90
            )
            cluster.pause(cluster.workers[0])  # so that it dies with a call
            await cluster.wait_until(
                cluster.list_workers, lambda found: all(one.running for one in found), timeout_s=30
            )
            assert not (await cluster.kill_leader()).is_alive
            assert not kill(cluster.workers[0]).is_alive
            assert await asyncio.to_thread(script.wait, 200) == 0
        finally:
            script.kill()
            script.wait()
        runs = await cluster.client.runs.list()
        jobs = [job for run in runs for job in await cluster.client.jobs.list(run.id)]
        assert {run.state for run in runs} == {"COMPLETED"}
        assert len(runs) == (2 if program is STREAM else 1)
        assert any(job.attempts > 1 for job in jobs)


async def _progress(cluster: Cluster, run: str) -> int:
    """Finished calls, or the batches that the generator has streamed."""
    view = await cluster.run_view(run)
    if view.name != "count":
        return view.jobs.get("COMPLETED", 0)
    return (
        await cluster.client._session.read(GetStream(run=view.id, job="count"), StreamView)
    ).count
