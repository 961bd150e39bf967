"""Generated programs change files between submissions. Calls must read what they read locally.

`TITAN_FILE_SEEDS=N` runs N longer programs for each way to submit.
"""

from __future__ import annotations

import contextlib
import importlib
import os
import random
import shutil
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import joblib
import pytest

import titan.integrations.joblib  # noqa: F401 - registers the back end
from titan.integrations.futures import TitanExecutor
from titan.sdk import OpenRun, TitanClient, pipeline

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

SEEDS = int(os.environ.get("TITAN_FILE_SEEDS", "0"))
SUBMISSIONS = 8 if SEEDS else 2
NAMES = ("config.json", "rows.txt", "data/a.csv", "data/b.csv", "data/deep/c.csv")
READER = """
import hashlib
from pathlib import Path

from titan.sdk import task


def read(_=None):
    files = [one for one in Path().rglob("*") if one.suffix in (".json", ".txt", ".csv")]
    return {str(one): hashlib.sha256(one.read_bytes()).hexdigest()[:8] for one in files}


@task(retries=0)
def read_task(_=None):
    return read()
"""

Submit = Callable[[], Callable[[], Any]]  # returns what waits for the result


def change(rng: random.Random, root: Path) -> str:
    """Makes one random change that a reader can see, and describes it."""
    present = [root / name for name in NAMES if (root / name).exists()]
    kinds = ("write", "same size", "same size", "append", "replace", "rename", "delete", "clear")
    kind = rng.choice(kinds) if present else "write"
    path = root / rng.choice(NAMES) if kind == "write" else rng.choice(present)
    if kind == "write":
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(rng.randbytes(rng.choice((8, 8, 300_000))))
    elif kind == "same size":
        before = path.stat()
        path.write_bytes(rng.randbytes(before.st_size))
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    elif kind == "append":
        with path.open("ab") as file:
            file.write(rng.randbytes(4))
    elif kind == "replace":
        (root.parent / "new").write_bytes(rng.randbytes(8))
        (root.parent / "new").replace(path)
    elif kind == "rename":
        path.replace(root / rng.choice([name for name in NAMES[:2] if root / name != path]))
    elif kind == "clear" and path.parent != root:
        shutil.rmtree(root / "data")
    else:
        path.unlink()
    return f"{kind} {path.relative_to(root)}"


@contextlib.contextmanager
def submitter(way: str, client: TitanClient, reader: Any) -> Iterator[Submit]:
    """Ways with futures get one call at a time, so that the files change while calls are queued."""

    def in_pipeline() -> Callable[[], Any]:
        with pipeline("files") as graph:
            node = reader.read_task()
        return partial(client.submit_pipeline(graph).result, node)

    if way == "submit":
        yield lambda: client.submit(reader.read_task).result
    elif way == "map":
        yield lambda: client.map(reader.read_task, [0]).pop
    elif way == "pipeline":
        yield in_pipeline
    elif way == "open run":
        with OpenRun("files", client=client, calls_max=1) as run:
            yield lambda: run.submit(reader.read_task).result
    elif way == "executor":
        with TitanExecutor(1, client=client) as executor:
            yield lambda: executor.submit(reader.read).result
    else:
        config = joblib.parallel_config("titan", client=client, project=Path.cwd())
        with config, joblib.Parallel(n_jobs=2) as parallel:
            yield lambda: parallel([joblib.delayed(reader.read)()]).pop


@pytest.fixture
def reader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    root = tmp_path / "project"
    root.mkdir()
    (root / "file_reader.py").write_text(READER)
    monkeypatch.syspath_prepend(root)
    monkeypatch.chdir(root)
    yield importlib.import_module("file_reader")
    del sys.modules["file_reader"]


@pytest.mark.parametrize("seed", range(SEEDS or 1))
@pytest.mark.parametrize("way", ["submit", "map", "pipeline", "open run", "executor", "joblib"])
def test_calls_read_the_files_as_they_were_at_submission(
    shared: Any, reader: Any, way: str, seed: int
) -> None:
    rng, root = random.Random(f"{way} {seed}"), Path.cwd()
    program, local, waiting = [], [], []
    with TitanClient(shared.addresses) as client, submitter(way, client, reader) as submit:
        for _ in range(SUBMISSIONS):
            program.append([change(rng, root) for _ in range(rng.randint(1, 3))])
            local.append(reader.read())
            waiting.append(submit())
        change(rng, root)
        assert [result() for result in waiting] == local, program
