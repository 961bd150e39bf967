"""A call computes what it would compute locally, and work that is lost is a failure."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.cluster.cluster import Cluster, titan, without_default_cluster
from tests.contract.programs import PYPROJECT, run_main, write_files
from titan.sdk import TitanJob, task

pytestmark = pytest.mark.cluster

HEAD = """
import atexit, json, os, random, sys, threading, time
from pathlib import Path
from titan.integrations.futures import TitanExecutor
from titan.sdk import TitanClient, task
"""


async def python(cluster: Cluster, folder: Path, script: str) -> subprocess.CompletedProcess[str]:
    return await asyncio.to_thread(
        subprocess.run,
        [sys.executable, script],
        cwd=folder,
        env={**os.environ, "TITAN_MASTERS": ",".join(cluster.addresses)},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )


@pytest.mark.parametrize(
    ("ending", "code"), [("task(int).map('xy')", 1), ("TitanExecutor().submit(int, 'x')", 0)]
)
async def test_an_unread_failure_of_a_task_fails_the_program(shared, tmp_path, ending, code):
    start = "import atexit; atexit.register(print, 'cleaned')\n"
    unclosed = "log = open(sys.argv[0] + '.log', 'w'); log.write('kept')\n"
    write_files(tmp_path, PYPROJECT | {"main.py": start + HEAD + unclosed + ending})
    ended = await python(shared, tmp_path, "main.py")
    assert (ended.returncode, ended.stdout, "ValueError" in ended.stderr) == (
        code,
        "cleaned\n",
        True,
    )
    assert (tmp_path / "main.py.log").read_text() == "kept"


async def test_a_search_that_cancels_a_trial_completes(shared, tmp_path):
    main = """
@task
def trial(epochs):
    for epoch in range(epochs):
        yield epoch
        time.sleep(0.1)

good, poor = trial.submit(1), trial.submit(1000)
next(iter(poor.stream()))
print(json.dumps([poor.cancel(), good.result(), good.run_id]))
"""
    *found, run = (await run_main(shared, tmp_path, PYPROJECT | {"main.py": HEAD + main})).value
    assert (found, await shared.client.runs.wait(run, timeout=60)) == ([True, [0]], "COMPLETED")


async def test_calls_draw_independent_numbers_from_a_global_generator(shared, tmp_path):
    main = """
import numpy
RNG, NEW, OLD = random.Random(), numpy.random.default_rng(), numpy.random.RandomState()
BALLAST = bytes(100_000)

def draw(_):
    return RNG.random(), NEW.random(), OLD.rand()

def enclosing(rng):
    return lambda _: [rng.random()]

def distinct(rows):
    return min(len(set(column)) for column in zip(*rows))

ways = task(draw), task(serializer="cloudpickle")(draw), task(lambda _: BALLAST and draw(_))
found = [distinct(one.map(range(3)).result()) for one in (*ways, task(enclosing(RNG)))]
seeded = []
for _ in range(2):
    RNG.seed(1)
    seeded.append([row[0] for row in task(draw).map(range(2)).result()])
copies = task(lambda _, rng: [rng.random()]).map(range(3), rng=RNG).result()
print(json.dumps([found, seeded[0] == seeded[1], copies == [[RNG.random()]] * 3]))
"""
    outcome = await run_main(shared, tmp_path, PYPROJECT | {"main.py": HEAD + main})
    assert outcome[:2] == ([[3, 3, 3, 3], True, True], [])


async def test_a_cached_call_runs_again_after_its_file_has_changed(shared, tmp_path):
    main = """
@task(cache="1d")
def total(path):
    found = next(Path(path[0]).parent.rglob('numbers'))
    return sum(map(int, found.read_text().split())), time.time()

file = Path(sys.argv[1])
found = []
for given in (file, str(file.parent), f"{file.parent}/n*"):
    rows = []
    for text in ("1", None, "1 41"):
        text and file.write_text(text)
        rows.append(total.submit([given]).result())
    found.append([rows[0] == rows[1], rows[2][0]])
print(json.dumps(found))
"""
    (tmp_path / "data").mkdir()
    files, path = PYPROJECT | {"main.py": HEAD + main}, str(tmp_path / "data" / "numbers")
    outcome = await run_main(shared, tmp_path / "project", files, path)
    assert outcome[:2] == ([[True, 42]] * 3, [])


async def test_a_default_path_counts_unless_the_call_replaces_it(shared, tmp_path):
    module = f"""
FILE = Path({str(tmp_path / "numbers")!r})

@task(cache="1d")
def read(paths=(FILE,)):
    return [one.read_text() for one in paths], time.time()
"""
    main = """
from reader import FILE, read

rows = []
for text in "1", "42":
    FILE.write_text(text)
    rows.append([read.submit().result()[0], read.submit(()).result()])
print(json.dumps([rows[1][0], rows[0][1] == rows[1][1]]))
"""
    files = PYPROJECT | {"main.py": HEAD + main, "reader.py": HEAD + module}
    outcome = await run_main(shared, tmp_path / "project", files)
    assert outcome.value == [["42"], True]


async def test_a_cached_call_sees_a_changed_file_whose_path_comes_from_a_future(shared, tmp_path):
    main = """
@task
def locate(value):
    return value

def read(given):
    file = Path(given[0] if isinstance(given, list) else given)
    return file.exists() and file.read_text(), time.time()

file, found = Path(sys.argv[1]), []
for options in {}, {"isolated": True}, {"calls_per_process": 2}:
    cached = task(read, cache="1d", **options)
    for given in str(file), [file], "/no-file/but-a-route":
        rows = []
        for text in "1", "42":
            file.write_text(text)
            rows.append(cached.submit(locate.submit(given)).result())
        found.append(rows[1][0] or rows[0] == rows[1])
print(json.dumps(found))
"""
    files = PYPROJECT | {"main.py": HEAD + main}
    outcome = await run_main(shared, tmp_path / "project", files, str(tmp_path / "numbers"))
    assert outcome[:2] == (["42", "42", True] * 3, [])


async def test_a_call_whose_paths_hold_too_many_files_is_not_cached(shared, tmp_path):
    main = """
from titan.sdk.graph import cache_key
cache_key.CALL_KEY_FILES_MAX = 3

@task(cache="1d")
def now(path):
    return time.time()

paths = [f"{sys.argv[1]}/{name}" for name in ("a", "", "*/*", "**/none")]
print(json.dumps([now.submit(one).result() == now.submit(one).result() for one in paths]))
"""
    write_files(tmp_path / "data", dict.fromkeys(["a/1", "a/2", "b/1", "b/2", "b/3"], ""))
    files = PYPROJECT | {"main.py": HEAD + main}
    outcome = await run_main(shared, tmp_path / "project", files, str(tmp_path / "data"))
    assert outcome[:2] == ([True, False, False, False], [])


async def test_a_call_waits_for_its_threads_but_not_for_an_idle_pool(shared, tmp_path):
    main = """
from concurrent.futures import ThreadPoolExecutor

@task
def save(path):
    sys.pool = ThreadPoolExecutor(1)
    sys.pool.submit(int).result()
    threading.Thread(target=time.sleep, args=[600], daemon=True).start()
    threading.Timer(0.5, path.touch).start()

save.submit(path := Path(sys.argv[1])).result()
print(json.dumps(path.exists()))
"""
    files = PYPROJECT | {"main.py": HEAD + main}
    outcome = await run_main(shared, tmp_path / "project", files, str(tmp_path / "saved"))
    assert outcome[:2] == (True, [])


BACKGROUND = """
import asyncio, threading, time
from concurrent.futures import ThreadPoolExecutor

POOL = ThreadPoolExecutor(2)
POOL.submit(threading.Event().wait, 0 if __import__("os").getenv("TITAN_ATTEMPT") is None else 600)
POOL.submit(int).result()

def touch(path):
    time.sleep(0.3)
    path.touch()

def in_pool(path):
    POOL.submit(touch, path)

def in_thread(path):
    threading.Thread(target=time.sleep, args=[600], daemon=True).start()
    threading.Thread(target=touch, args=[path]).start()

async def in_loop(path):
    asyncio.get_running_loop().run_in_executor(None, touch, path)
"""


async def test_a_call_waits_for_its_work_in_older_pools_and_beside_other_calls(shared, tmp_path):
    main = """
from background import in_loop, in_pool, in_thread
found = []
for count in 1, 2:
    for work in in_pool, in_loop, in_loop, in_thread:
        path = Path(f"{sys.argv[1]}{len(found)}")
        task(work, calls_per_process=count).submit(path).result()
        found.append(path.exists())
print(json.dumps(found))
"""
    files = PYPROJECT | {"main.py": HEAD + main, "background.py": BACKGROUND}
    outcome = await run_main(shared, tmp_path / "project", files, str(tmp_path / "saved"))
    assert outcome[:2] == ([True] * 8, [])


async def test_secrets_are_masked_in_each_stream_by_itself(shared, tmp_path):
    main = """
def speak():
    key = os.environ["SPOKEN_KEY"]
    for stream, text in (sys.stderr, key[:6]), (sys.stdout, "row\\n"), (sys.stderr, key[6:] + "\\n"):
        print(text, end="", file=stream, flush=True)

TitanClient().secrets.set("SPOKEN_KEY", "not-for-the-log")
for options in {}, {"isolated": True}, {"calls_per_process": 2}:
    task(speak, secrets=["SPOKEN_KEY"], **options).submit().result()
TitanClient().secrets.delete("SPOKEN_KEY")
"""
    write_files(tmp_path, PYPROJECT | {"main.py": HEAD + main})
    ended = await python(shared, tmp_path, "main.py")
    assert (ended.stdout, ended.stderr) == ("row\n" * 3, "***\n" * 3)


@pytest.mark.parametrize(
    ("mark", "start"),
    [("pyproject.toml", ""), (".git/HEAD", ""), ("pyproject.toml", "data"), ("README", "")],
)
async def test_a_script_in_a_subfolder_computes_on_the_same_files(shared, tmp_path, mark, start):
    script = """
import glob, helper

@task
def count():
    return len(glob.glob("**/*.csv", recursive=True)), os.path.exists("a.csv"), helper.ONE

if __name__ == "__main__":
    print(count() == count.submit().result() == TitanClient().submit(count).result())
"""
    files = {"scripts/count.py": HEAD + script, "scripts/helper.py": "ONE = 1", "data/a.csv": ""}
    write_files(tmp_path, files | {mark: ""})
    ended = await python(shared, tmp_path / start, str(tmp_path / "scripts" / "count.py"))
    assert ended.stdout == "True\n", ended.stderr


@pytest.mark.parametrize("is_home", [True, False])
async def test_a_home_or_a_folder_of_repositories_is_not_uploaded(shared, tmp_path, is_home):
    script = f"""
if {is_home}:
    os.environ["HOME"] = os.getcwd()
print(task(lambda: os.path.exists("private")).submit().result())
"""
    files = {"app/main.py": HEAD + script, "private": ""}
    write_files(tmp_path, files if is_home else files | {"app/.git/HEAD": ""})
    ended = await python(shared, tmp_path, "app/main.py")
    assert ended.stdout == "False\n", ended.stderr


async def test_an_unmarked_project_is_uploaded_without_its_credentials(shared, tmp_path):
    names = ["data.csv", ".aws/credentials", "other/.ssh/id_rsa"]
    script = f"print(task(lambda: [*filter(os.path.exists, {names})]).submit().result())"
    write_files(tmp_path, {"app/main.py": HEAD + script} | dict.fromkeys(names, "text"))
    ended = await python(shared, tmp_path, "app/main.py")
    assert ended.stdout == "['data.csv']\n", ended.stderr


async def test_a_direct_call_changes_neither_later_calls_nor_its_setup(shared, tmp_path):
    main = """
SCALE, model = 1, None

def load():
    global model
    if model is None:
        model = threading.Lock(), SCALE

@task(setup=load)
def predict(x):
    return x * model[1]

found = []
for SCALE in 1, 5:
    found += predict(1), predict.submit(1).result()
before = model
predict(1)
print(json.dumps([found, model is before]))
"""
    outcome = await run_main(shared, tmp_path, PYPROJECT | {"main.py": HEAD + main})
    assert outcome[:2] == ([[1, 1, 5, 5], True], [])


async def test_a_write_that_only_a_copy_would_get_fails(shared, tmp_path):
    main = """
import numpy
mapped, file = numpy.memmap(sys.argv[1], mode="w+", shape=2), open(sys.argv[1] + ".txt", "w+")
file.write("head tail"), file.seek(5)
reads = task(lambda: [int(mapped.sum()), file.read()]).submit().result()
writes = task(lambda: mapped.fill(1)).submit(), task(lambda: file.write("lost")).submit()
print(json.dumps([reads, [type(one.exception()).__name__ for one in writes]]))
"""
    files = PYPROJECT | {"main.py": HEAD + main}
    outcome = await run_main(shared, tmp_path / "project", files, str(tmp_path / "mapped"))
    assert outcome[:2] == ([[0, "tail"], ["ValueError", "UnsupportedOperation"]], [])


def test_a_task_in_a_class_gets_its_object_whatever_the_parameter_is_called():
    class Model:
        @task
        def itself(model):  # noqa: N805
            return model

    assert (model := Model()).itself() is model


SAVING = """
from pathlib import Path
from titan.sdk import task

@task(detach=True, retries=2)
def save(name):
    Path("out").write_text("new")
    Path(name).write_text("new")
"""


async def test_a_detached_call_keeps_new_files_and_fails_for_a_changed_one(shared, tmp_path):
    main = """
from tasks import save
client, found = TitanClient(), []
for options in {}, {"isolated": True}, {"artifacts": {"out": ["out"]}}:
    new, changed = (save.options(**options).submit(name) for name in ("out", "orders.db"))
    new.result()
    kept = [one.path for one in client.runs.artifacts(new.run_id)]
    is_named = "orders.db" in str(changed.exception())
    found.append([kept, is_named, client.jobs.get(changed.job_id, run=changed.run_id).attempts])
save.options(artifacts={"out": ["orders.db"]}).submit("orders.db").result()
print(json.dumps(found))
"""
    files = PYPROJECT | {"main.py": HEAD + main, "tasks.py": SAVING, "orders.db": "old"}
    assert (await run_main(shared, tmp_path, files))[:2] == ([[["out"], True, 1]] * 3, [])


async def test_an_overlapping_detached_call_fails_for_a_changed_file(shared, tmp_path):
    main = """
from tasks import save
client, save = TitanClient(), save.options(calls_per_process=4)
changed = save.submit("orders.db")
found = ["orders.db" in str(changed.exception())]
found.append(client.jobs.get(changed.job_id, run=changed.run_id).attempts)
print(json.dumps([*found, save.submit("same.db").exception() is None]))
"""
    files = PYPROJECT | {"main.py": HEAD + main, "tasks.py": SAVING}
    outcome = await run_main(shared, tmp_path, files | {"orders.db": "old", "same.db": "new"})
    assert outcome.value == [True, 1, True]


async def test_a_detached_call_may_rewrite_a_file_with_its_content(shared, tmp_path):
    main = """
from tasks import save
ways = {}, {"isolated": True}, {"artifacts": {"out": ["out"]}}
print(json.dumps([save.options(**one).submit("orders.db").result() for one in ways]))
"""
    files = PYPROJECT | {"main.py": HEAD + main, "tasks.py": SAVING, "orders.db": "new"}
    assert (await run_main(shared, tmp_path, files))[:2] == ([None] * 3, [])


async def test_a_back_end_can_tell_which_files_would_be_uploaded(shared, tmp_path):
    main = """
import shop.settings
from titan.sdk.futures.stored_calls import is_uploaded
names = "db", "ignored", "../outside", ":memory:"
print(json.dumps([is_uploaded(Path(name), module="shop.settings") for name in names]))
"""
    files = dict.fromkeys(
        ["shop/__init__.py", "shop/settings.py", "db", "ignored", "../outside"], ""
    )
    files |= {"main.py": HEAD + main, ".titanignore": "ignored"}
    assert (await run_main(shared, tmp_path / "project", files)).value == [
        True,
        False,
        False,
        False,
    ]


async def test_a_temporary_cluster_swallows_nothing(tmp_path):
    counter = """
name: counter
jobs:
  - id: count
    command: echo run >> data/runs && cp data/runs report
    volumes: {history: data}
    artifacts: {out: [report]}
"""
    detaching = "from titan.sdk import task; task(abs, detach=True).submit(1)"
    write_files(project := tmp_path / "project", {"counter.yaml": counter, "remind.py": detaching})
    env = without_default_cluster(tmp_path) | {"XDG_DATA_HOME": str(tmp_path)}
    for _ in range(2):
        code, _, said = await titan("run", str(project / "counter.yaml"), env=env)
        assert code == 0, said
    reports = sorted(tmp_path.glob("titan/temporary/artifacts/*/count/report"))
    assert [one.read_text() for one in reports] == ["run\n", "run\nrun\n"]
    assert str(reports[1].parents[1]) in said
    code, out, said = await titan("run", "remind.py", env=env, cwd=project)
    assert (code, "this one is temporary" in out + said) == (1, True)


@pytest.mark.parametrize("sealed", [{}, {".env": "A=precious result"}], ids=["stored", "private"])
async def test_a_temporary_cluster_keeps_the_undeclared_files_of_calls(tmp_path, sealed):
    main = """
from titan.sdk.futures import temporary_cluster
temporary_cluster._has_cluster = lambda: "TITAN_MASTERS" in os.environ
task(lambda: Path("result").write_text("precious result")).submit().result()
"""
    write_files(project := tmp_path / "project", PYPROJECT | sealed | {"main.py": HEAD + main})
    env = {name: value for name, value in os.environ.items() if name != "TITAN_MASTERS"}
    ended = await asyncio.to_thread(
        subprocess.run,
        [sys.executable, "main.py"],
        cwd=project,
        env=env | {"XDG_DATA_HOME": str(tmp_path)},
        capture_output=True,
        text=True,
        check=True,
    )
    (kept,) = tmp_path.glob("titan/temporary/artifacts/*/*/*")
    assert (kept.read_text(), "artifacts get" in ended.stderr) == ("precious result", False)
    assert ended.stderr.count(str(kept.parents[1])) == 2


async def test_a_command_waits_for_the_next_attempt_of_its_job(shared, monkeypatch):
    client, once = shared.client, "test $TITAN_ATTEMPT_NUMBER = 2 && sleep 600"
    run = await client.runs.submit("box", [TitanJob("box", command=once, retries=1)])
    view = await shared.wait_until(
        lambda: client.jobs.get("box", run=run.id), lambda it: it.history, timeout_s=60
    )
    views, started = [replace(view, live=view.history[0].attempt)], client._session.exec.started_job

    async def outdated_at_first(job):
        return views.pop() if views else await started(job)

    monkeypatch.setattr(client._session.exec, "started_job", outdated_at_first)
    assert (await client.jobs.exec("box", "echo $TITAN_ATTEMPT_NUMBER", run=run.id)).stdout == "2\n"
    await client.runs.cancel(run.id)
