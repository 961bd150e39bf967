"""Generated programs change files between submissions and inside jobs.

Results, files and exit codes must be those of a local process, unless Titan warns. It may refuse nothing,
and may warn only of files that a job has changed.

`TITAN_FILE_SEEDS=N` runs N longer programs for each way to submit.
"""

from __future__ import annotations

import asyncio
import importlib
import json
import os
import random
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import joblib
import pytest

import titan.integrations.joblib  # noqa: F401 - registers the back end
from tests.cluster.cluster import titan as run_titan
from titan.errors import Conflict, TitanError
from titan.integrations.futures import TitanExecutor
from titan.sdk import CallFailed, OpenRun, TitanClient, pipeline
from titan.sdk.futures import session

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

SEEDS = int(os.environ.get("TITAN_FILE_SEEDS", "0"))
SUBMISSIONS = 8 if SEEDS else 2
NAMES = ("config.json", "rows.txt", "data/a.csv", "data/b.csv", "data/deep/c.csv")
READER = """
import hashlib
import json
import sys
from pathlib import Path


def read(_=None):
    files = [one for one in Path().rglob("*") if one.suffix in (".json", ".txt", ".csv")]
    return {str(one): hashlib.sha256(one.read_bytes()).hexdigest()[:8] for one in files}


def work(steps):
    seen = [read()]
    for verb, name, text in json.loads(steps):
        path = Path(name)
        if verb == "exit":
            sys.exit(3)
        elif verb == "delete":
            path.unlink(missing_ok=True)
        elif verb != "edit" or path.exists():
            path.parent.mkdir(parents=True, exist_ok=True)
            with path.open({"write": "w", "append": "a", "edit": "r+"}[verb]) as file:
                file.write(text)
    return [*seen, read()]


if __name__ == "__main__":
    seen = work(sys.argv[1])
    Path("out").mkdir(exist_ok=True)
    Path("out/seen").write_text(json.dumps(seen))
else:
    from titan.sdk import current, task

    @task(retries=0)
    def read_task(_=None):
        return read()

    @task(retries=0)
    def work_task(steps):
        return work(steps)

    @task(retries=0)
    def parent_task(steps):
        return [work(steps)[0], sent(current().client.submit(read_task).result())]

    @task(retries=0)
    def told_task(steps):
        import logging.handlers

        logging.getLogger("titan").addHandler(told := logging.handlers.BufferingHandler(9))
        current().client.submit(work_task, steps).result()
        return [one.getMessage() for one in told.buffer]

    def sent(seen):
        # No project has `__pycache__`.
        return seen | {name: one for name, one in read().items() if "__pycache__" in name}
"""
SCRIPT = "file_reader.py"
WAYS = (
    "submit",
    "map",
    "pipeline",
    "isolated",
    "nested",
    "future",
    "executor",
    "joblib",
    "command",
    "yaml",
)


def write_through_link(path: Path, content: bytes) -> None:
    link = Path.cwd().with_name(f"link-{content.hex()}")
    link.hardlink_to(path)
    link.write_bytes(content)


def change(rng: random.Random, root: Path) -> str:
    """Makes one random change that a reader can see, and describes it."""
    present = [root / name for name in NAMES if (root / name).exists()]
    kinds = (
        "write",
        "same size",
        "same size",
        "append",
        "replace",
        "rename",
        "delete",
        "clear",
        "link",
    )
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
    elif kind == "link":
        write_through_link(path, rng.randbytes(8))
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
def test_futures_read_the_files_as_they_were_at_submission(shared, reader, monkeypatch, seed):
    monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])
    monkeypatch.setattr("titan.sdk.open_runs.run._calling_module", lambda: "file_reader")
    rng, local, waiting = random.Random(f"futures {seed}"), [], [None]
    try:
        for _ in range(SUBMISSIONS):
            change(rng, Path.cwd())
            local.append(reader.read())
            waiting.append(reader.read_task.submit(waiting[-1]))
        assert [future.result() for future in waiting[1:]] == local
    finally:
        session.finish()


@pytest.mark.parametrize("seed", range(SEEDS or 1))
@pytest.mark.parametrize("way", ["open run", "executor"])
def test_queued_calls_read_the_files_as_they_were_at_submission(
    shared: Any, reader: Any, way: str, seed: int
) -> None:
    rng, root = random.Random(f"{way} {seed}"), Path.cwd()
    program, local, waiting = [], [], []
    with TitanClient(shared.addresses) as client:
        is_run = way == "open run"
        with (
            OpenRun("files", client=client, calls_max=1)
            if is_run
            else TitanExecutor(1, client=client) as run
        ):
            for _ in range(SUBMISSIONS):
                program.append([change(rng, root) for _ in range(rng.randint(1, 3))])
                local.append(reader.read())
                waiting.append(run.submit(reader.read_task if is_run else reader.read))
            change(rng, root)
        assert [future.result() for future in waiting] == local, program


def test_a_write_through_a_new_link_outside_the_project_is_sent(shared: Any, reader: Any) -> None:
    Path("rows.txt").write_text("old")
    with TitanClient(shared.addresses) as client:
        assert client.submit(reader.read_task).result() == reader.read()
        write_through_link(Path("rows.txt"), b"new")
        assert client.submit(reader.read_task).result() == reader.read()


def test_a_task_is_told_of_the_files_that_its_calls_write(shared: Any, reader: Any) -> None:
    with TitanClient(shared.addresses) as client:
        steps = json.dumps([("write", "rows.txt", "new")])
        assert ["rows.txt" in one for one in client.submit(reader.told_task, steps).result()] == [
            True
        ]


class Outcome(NamedTuple):
    exit_code: int
    seen: Any = None  # the job's view of its folder, before and after its steps
    files: dict[str, bytes] | None = None  # those that reach the caller


def steps_of(rng: random.Random, *, may_fail: bool) -> str:
    verbs = ("write", "write", "append", "edit", "delete", *(["exit"] if may_fail else []))
    names = (*NAMES, "out/x.txt", "out/deep/y.txt", ".hidden.txt", "__pycache__/z.txt")
    count = rng.randint(0 if SEEDS else 1, 4)
    return json.dumps(
        [(rng.choice(verbs), rng.choice(names), rng.randbytes(4).hex()) for _ in range(count)]
    )


def contents(folder: Path) -> dict[str, bytes]:
    files = (one for one in folder.rglob("*") if one.suffix in (".json", ".txt", ".csv"))
    return {str(one.relative_to(folder)): one.read_bytes() for one in files}


def locally(way: str, steps: str, copy: Path) -> Outcome:
    shutil.copytree(Path.cwd(), copy)
    before = contents(copy)
    code = subprocess.run([sys.executable, "-S", SCRIPT, steps], cwd=copy, check=False).returncode
    if code:
        return Outcome(code)
    seen = json.loads((copy / "out/seen").read_text())
    if way in ("executor", "joblib"):  # the processes of a pool write to the caller's folder
        return Outcome(0, seen, dict(contents(copy).items() - before.items()))
    return Outcome(0, seen, contents(copy / "out") if way in ("command", "yaml") else None)


def as_job(way: str, steps: str, *, client: TitanClient, address: str, to: Path) -> Outcome:
    argv = [sys.executable, "-S", SCRIPT, steps]
    if way == "command":
        words = ("run", "--masters", address, "--out", "out", "--", *argv)
        code = asyncio.run(run_titan(*words, cwd=Path.cwd(), timeout_s=120))[0]
        if Path("out").exists():
            shutil.move("out", to)
    else:
        job = {"id": "job", "command": argv, "artifacts": {"out": ["out"]}, "retries": 0}
        Path("pipeline.yaml").write_text(json.dumps({"name": "files", "jobs": [job]}))
        run = client.runs.submit_yaml("pipeline.yaml")
        run.wait()
        code = client.jobs.get("job", run=run).history[-1].exit_code
        client.artifacts.download(run, "job", to=to)
    if code:
        return Outcome(code)
    return Outcome(0, json.loads((to / "out/seen").read_text()), contents(to / "out"))


def in_pool(way: str, steps: str, *, client: TitanClient, reader: Any, to: Path) -> Outcome:
    if way == "executor":
        with TitanExecutor(client=client) as executor:
            seen = executor.submit(reader.work, steps).result()
        executor.download_files(to)
        return Outcome(0, seen, contents(to))
    with joblib.parallel_config("titan", client=client, project=Path.cwd()):
        (seen,) = joblib.Parallel(n_jobs=2)([joblib.delayed(reader.work)(steps)])
    client.artifacts.download(client.runs.list(1)[0].id, to=to, together=True)
    return Outcome(0, seen, contents(to))


def as_task(way: str, steps: str, *, client: TitanClient, reader: Any) -> Outcome:
    if way == "map":
        return Outcome(0, client.map(reader.work_task, [steps])[0])
    if way == "future":
        future = reader.work_task.submit(steps)
        session.finish()
        if (error := future.exception()) is not None:
            raise CallFailed(future.job_id, "FAILED", repr(error))
        return Outcome(0, future.result())
    if way == "pipeline":
        with pipeline("files") as graph:
            node = reader.work_task(steps)
        return Outcome(0, client.submit_pipeline(graph).result(node))
    task = reader.parent_task if way == "nested" else reader.work_task
    return Outcome(0, client.submit(task.options(isolated=way == "isolated"), steps).result())


@pytest.mark.parametrize("seed", range(SEEDS or 1))
@pytest.mark.parametrize("way", WAYS)
def test_jobs_that_change_files_give_what_they_give_locally(
    shared: Any, reader: Any, caplog: pytest.LogCaptureFixture, monkeypatch, *, way: str, seed: int
) -> None:
    if way == "future":
        monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])
        monkeypatch.setattr("titan.sdk.open_runs.run._calling_module", lambda: "file_reader")
    rng, root = random.Random(f"jobs {way} {seed}"), Path.cwd()
    program: list[object] = []
    refusals: list[TitanError] = []
    for number in range(SUBMISSIONS):
        # Without a change, the next run gets the same process or working copy.
        program += [change(rng, root) for _ in range(rng.choice((0, 1, 3)) if number else 3)]
        program.append(steps := steps_of(rng, may_fail=bool(SEEDS) or way in ("command", "yaml")))
        local = locally(way, steps, root.with_name(f"local-{number}"))
        (to := root.with_name(f"fetched-{number}")).mkdir()
        caplog.clear()
        with TitanClient(shared.addresses) as client:
            try:
                if way in ("command", "yaml"):
                    remote = as_job(way, steps, client=client, address=shared.addresses[0], to=to)
                elif way in ("executor", "joblib"):
                    remote = in_pool(way, steps, client=client, reader=reader, to=to)
                else:
                    remote = as_task(way, steps, client=client, reader=reader)
            except CallFailed as failed:
                job = client.jobs.list(client.runs.list(1)[0].id)[0]
                remote = Outcome(job.history[-1].exit_code, None if local.exit_code else failed)
            except TitanError as error:
                refusals.append(error)
                continue
        warnings = [one for one in caplog.messages if "changed files" in one]
        if local.exit_code or way not in ("executor", "joblib"):
            assert remote == local, program
        else:
            assert remote == local, program
            is_changed = local.seen[0] != local.seen[1]
            assert is_changed <= len(warnings) <= (steps != "[]"), program
    assert not refusals, f"{len(refusals)} of {SUBMISSIONS} submissions were refused"


@pytest.mark.parametrize("seed", range(SEEDS or 1))
def test_a_series_of_calls_leaves_what_it_leaves_in_a_pool(
    shared: Any, reader: Any, seed: int
) -> None:
    """Calls that ran in different processes may be refused, but only for a path that both changed."""
    rng, root = random.Random(f"series {seed}"), Path.cwd()
    program: list[str] = [change(rng, root) for _ in range(4)]
    local = shutil.copytree(root, root.with_name("local"))
    with (
        TitanClient(shared.addresses) as client,
        TitanExecutor(client=client, project=root) as executor,
    ):
        processes = set()
        for _ in range(SUBMISSIONS):
            program.append(steps := steps_of(rng, may_fail=False))
            subprocess.run([sys.executable, "-S", SCRIPT, steps], cwd=local, check=True)
            call = executor.submit(lambda steps: (reader.work(steps), os.getpid()), steps)
            processes.add(call.result()[1])
    try:
        executor.download_files()
    except Conflict:
        assert len(processes) > 1, program
    else:
        assert contents(root) == contents(local), program


@pytest.mark.parametrize("seed", range(SEEDS or 1))
def test_downloads_between_calls_and_local_changes_leave_what_a_pool_leaves(
    shared: Any, reader: Any, caplog: pytest.LogCaptureFixture, seed: int
) -> None:
    rng, root = random.Random(f"downloads {seed}"), Path.cwd()
    program: list[str] = [change(rng, root) for _ in range(4)]
    with (
        TitanClient(shared.addresses) as client,
        TitanExecutor(1, client=client, project=root) as executor,
    ):
        for number in range(SUBMISSIONS):
            program.append(steps := steps_of(rng, may_fail=False).replace("__pycache__", "out"))
            local = shutil.copytree(root, root.with_name(f"local-{number}"))
            subprocess.run([sys.executable, "-S", SCRIPT, steps], cwd=local, check=True)
            executor.submit(reader.work, steps).result()
            written = executor.download_files()
            assert contents(root) == contents(local), program
            for path in written[:1]:
                path.unlink()
            program.append(change(rng, root))
    assert not [one for one in caplog.messages if "do not see" in one]


@pytest.mark.parametrize("seed", range(SEEDS or 2))
@pytest.mark.parametrize("declares", ["both", "out", "another"])
def test_a_later_job_sees_what_it_sees_in_one_local_folder(
    shared, reader, tmp_path, caplog, *, declares, seed
):
    rng = random.Random(f"chain {seed}")
    for name in NAMES:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text("old")
    verbs = rng.sample(("delete", "write", "append"), 3)
    steps = json.dumps([(verb, name, "new") for verb, name in zip(verbs, NAMES[2:], strict=True)])
    local = locally("command", steps, tmp_path / "local").seen[-1]
    python = [sys.executable, "-S", SCRIPT]
    kept = ["out"] if declares == "another" else ["out", "data"]
    jobs = [
        {"id": "a", "command": [*python, steps], "artifacts": {"out": kept}},
        {"id": "b", "command": "true", "depends_on": "a"},
        {
            "id": "c",
            "command": [*python, "[]"],
            "depends_on": "b",
            "artifacts": {"in": ["a:data"] if declares == "both" else [], "out": ["out"]},
        },
    ]
    Path("chain.yaml").write_text(json.dumps({"name": "chain", "jobs": jobs}))
    with TitanClient(shared.addresses) as client:
        run = client.runs.submit_yaml("chain.yaml")
        assert run.wait() == "COMPLETED"
        client.artifacts.download(run, "c", "out", to=tmp_path / "got")
        reasons = {job: client.jobs.get(job, run=run).reason for job in "ac"}
        client.artifacts.download(run, "a", "data")
    left = [
        name for name in NAMES if any("removed" in one and name in one for one in caplog.messages)
    ]
    assert left == ([] if declares == "another" else [NAMES[2 + verbs.index("delete")]])
    seen = json.loads((tmp_path / "got/out/seen").read_text())[0]
    if declares == "both":
        assert (seen, reasons) == (local, {"a": "", "c": ""})
    else:
        told = reasons["c" if declares == "out" else "a"]
        assert [name for name in NAMES if name in told] == list(NAMES[2:])
