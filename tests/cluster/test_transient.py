"""Transient results between real workers with certificates. Only `near` accepts connections."""

from __future__ import annotations

import os
import sys
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

from bench.titan.certified import certify
from tests.cluster.cluster import Cluster, kill, running
from tests.live_folders import contents
from titan.errors import TransientResult
from titan.files.fast_digests import is_fast_digest
from titan.limits import TRANSIENT_ATTEMPTS_MAX
from titan.sdk import AsyncClient, pipeline
from titan.security.login import VARIABLE

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(120),
    pytest.mark.asyncio(loop_scope="module"),
]
FILES = """
transient: true
jobs:
  - id: each
    foreach: [1, 2]
    requirement: near
    command: for n in $(seq 200); do echo $TITAN_ITEM > part-$TITAN_ITEM-$n; done
    artifacts: {out: ["part-*"]}
  - id: total
    depends_on: [each]
    requirement: far
    command: cat part-* | sort | uniq -c | xargs > total
    artifacts: {in: ["each:part-*"], out: [total]}
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def pair(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Cluster]:
    made = Cluster(tmp_path_factory.mktemp("transient"), masters=1, workers=2, slots=2)
    made.workers[0] = made.workers[0].with_options("--tag", "near")
    made.workers[1] = made.workers[1].with_options("--tag", "far", "--no-peer-port")
    certify(made.processes)
    for worker in made.workers:  # as their certificates name them
        (made.data / worker.name).mkdir()
        (made.data / worker.name / "worker-id").write_text(worker.name)
    try:
        made.client = AsyncClient(made.addresses)
        async with running(made) as ready:
            yield ready
    finally:
        del os.environ[VARIABLE]


@pytest.fixture
def lineage(monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    monkeypatch.syspath_prepend(str(Path(__file__).parent / "functions"))
    import lineage  # type: ignore[import-not-found]

    yield lineage
    sys.modules.pop("lineage", None)


async def _until(cluster: Cluster, holds: Any) -> None:
    async def look() -> Any:
        return holds()

    await cluster.wait_until(look, bool, timeout_s=30)


def _held(cluster: Cluster) -> list[Path]:
    lists = cluster.data.glob("worker-*/transient")
    pins = [(one.parent, line) for one in lists for line in one.read_text().splitlines()]
    return [folder / "files" / line.split()[-1] for folder, line in pins]


async def test_values_go_between_workers_are_never_stored_and_are_freed(
    pair: Cluster, lineage: Any
) -> None:
    with pipeline("values", transient=True) as p:
        made = lineage.make.options(worker_tags="near")(1)
        turned = lineage.turn.options(worker_tags="far")(made)  # directly
        last = lineage.summary.options(worker_tags="near")(turned)  # through the leader
    run = await pair.client.submit_pipeline(p)
    assert await run.results(60) == {last.id: lineage.summary(lineage.turn(lineage.make(1)))}
    assert [job.attempts for job in await run.jobs()] == [1, 1, 1]
    blobs = contents(pair.data, "master*/blobs/**/*")
    assert not [path for path, data in blobs.items() if len(data) > 10**6]
    assert "is unusable" not in pair.workers[1].log.read_text()
    with pytest.raises(TransientResult, match="'make' is transient"):
        await run.result(made)
    with pytest.raises(TransientResult):
        await run.get_output("make")
    await _until(pair, lambda: not _held(pair))
    await _until(pair, lambda: not list(pair.data.glob("worker-*/files/b3b3b3b3*")))  # copies too


async def test_only_final_artifacts_are_downloaded(pair: Cluster, tmp_path: Path) -> None:
    (tmp_path / "p.yaml").write_text(FILES)
    run = await pair.client.runs.submit_yaml(tmp_path / "p.yaml")
    assert await run.wait(60) == "COMPLETED"
    (path,) = await pair.client.artifacts.download(run, to=tmp_path / "out")
    assert path.read_text() == "200 1 200 2\n"
    with pytest.raises(TransientResult):
        await pair.client._session.artifacts.fetch("each.0:part-1-1", tmp_path / "part", run)


@pytest.mark.parametrize(("transient", "productions"), [("true", 2), ("false", 1)])
async def test_a_retry_gets_the_input_that_the_failed_attempt_took_and_changed(
    pair: Cluster, tmp_path: Path, transient: str, productions: int
) -> None:
    (tmp_path / "p.yaml").write_text(f"""
transient: {transient}
jobs:
  - id: make
    requirement: near
    command: head -c 9M <(yes {transient}) > f
    artifacts: {{out: [f]}}
  - id: cleaned
    depends_on: [make]
    command: while find {pair.data}/worker-*/files -size +8M -links +1 | grep .; do sleep 0.01; done
  - id: spoil
    depends_on: [make, cleaned]
    requirement: near
    retries: 1
    command: |
      [ $TITAN_ATTEMPT_NUMBER = 1 ] || exec head -n 1 f
      echo spoiled 1<> f; exit 1
    artifacts: {{in: ["make:f"]}}
""")
    run = await pair.client.runs.submit_yaml(tmp_path / "p.yaml")
    assert await run.wait(60) == "COMPLETED"
    assert await pair.client.jobs.logs(run, "spoil") == f"{transient}\n"
    assert (await pair.jobs(run.id))["make"].attempts == productions


async def test_a_result_survives_a_restart_and_a_damaged_one_is_recomputed(
    pair: Cluster, lineage: Any, tmp_path: Path
) -> None:
    await _until(pair, lambda: not _held(pair))
    go = tmp_path / "go"
    with pipeline("damage", transient=True) as p:
        parts = [lineage.make.options(worker_tags="near")(seed) for seed in (2, 3)]
        waited = lineage.wait_for.options(worker_tags="far")(str(go))
        last = lineage.summary.options(worker_tags="far", after=[waited], retries=0)(*parts)
    run = await pair.client.submit_pipeline(p)
    for part in parts:
        assert await pair.client.jobs.wait(run, part, 60) == "COMPLETED"
    kill(pair.workers[0]).start()
    await pair.wait_until(pair.list_workers, lambda _: _has_restarted(pair), timeout_s=30)
    damaged = min(_held(pair))
    assert is_fast_digest(damaged.name)
    damaged.chmod(0o600)
    with damaged.open("r+b") as file:
        file.write(b"damage")
    go.touch()
    assert await run.result(last, 60) == lineage.summary(lineage.make(2), lineage.make(3))
    jobs = await pair.jobs(run.id)
    assert sorted(jobs[part.id].attempts for part in parts) == [1, 2]


async def test_a_recomputed_result_that_must_be_stored_equals_the_transient_one(
    pair: Cluster, lineage: Any, tmp_path: Path
) -> None:
    go, near = tmp_path / "go", {"worker_tags": "near"}
    with pipeline("stored", transient=True) as p:
        made = lineage.make_late.options(
            **near, retries=TRANSIENT_ATTEMPTS_MAX, retry_backoff=0.001
        )(TRANSIENT_ATTEMPTS_MAX, str(tmp_path / "tries"))
        first = lineage.summary.options(**near)(made)
        waited = lineage.wait_for.options(**near)(str(go))
        last = lineage.summary.options(**near, after=[waited])(made)
    await _until(pair, lambda: not _held(pair))
    run = await pair.client.submit_pipeline(p)
    expected = await run.result(first, 60)
    (held,) = _held(pair)
    held.unlink()
    go.touch()
    assert await run.result(last, 60) == expected
    assert await run.result(made) == lineage.make(0)


def _has_restarted(cluster: Cluster) -> bool:
    return cluster.workers[0].log.read_text().count("registered with") > 1
