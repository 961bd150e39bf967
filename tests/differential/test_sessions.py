"""A program without a file, or one that changes files while it builds a graph, gets its local results."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.cluster import Cluster, titan

pytestmark = pytest.mark.cluster

HEAD = """
import glob, json, os, random, subprocess, sys, threading, time
from pathlib import Path
from titan.integrations.futures import TitanExecutor
from titan.sdk import TitanClient, pipeline, task
"""
SESSION = """
import titan.project.bundle
look = task(serializer="cloudpickle")(lambda: glob.glob("*.csv"))
found = []
with TitanClient() as client, TitanExecutor() as pool:
    for folder in ("a", "../b", "../large", "../home"):
        os.chdir(folder)
        titan.project.bundle.BUNDLE_FILES_MAX = 0 if "large" in folder else 10
        futures = look.submit(), client.submit(look), pool.submit(glob.glob, "*.csv")
        found.append([one.result() for one in futures])
print(json.dumps(found))
"""
LOOPS = """
@task
def read(_=None):
    return [Path("config.json").read_text(), len(glob.glob("*.csv"))]

def steps():
    for one in "123":
        Path("config.json").write_text(one)
        yield
    Path("new.csv").touch()
    yield
    Path("new.csv").unlink()
    Path("config.json").write_text("restored")

def results():
    with pipeline("loop") as graph:
        nodes = [read() for _ in steps()]
    run = graph.submit()
    return [[run.result(one) for one in nodes], TitanClient().map(read, steps())]

@task
def nested():
    return results()

if __name__ == "__main__":
    found = [[read() for _ in steps()], *results(), *TitanClient().submit(nested).result()]
    Path("large").write_bytes(os.urandom(300_000))
    found += results()
    with pipeline("again") as graph:
        node = read()
    Path("config.json").write_text("later")
    print(json.dumps([found, graph.submit().result(node)]))
"""
STATE = """
import numpy as np

def own():
    return np.random.default_rng(1).random() / 2

@task
def take(rng):
    return int(rng.integers(1000))

@task
def leave():
    threading.Thread(target=time.sleep, args=(600,), name="saver", daemon=True).start()

if __name__ == "__main__":
    with TitanExecutor() as pool:
        pool.submit(own).result()
        print("quiet", file=sys.stderr)
        got = pool.submit(take, np.random.default_rng(1)).result()
        pool.submit(os.system, "sleep 600 &").result()
    TitanClient().submit(leave).result()
    print(json.dumps(got == take(np.random.default_rng(1))))
"""


async def python(cluster: Cluster, folder: Path, *words: str) -> tuple[Any, str]:
    # A folder that contains the home is not uploaded whole.
    home = (
        folder / "home" if (folder / "home").exists() else folder.with_name(f"{folder.name}-home")
    )
    env = {**os.environ, "TITAN_MASTERS": cluster.addresses[0], "HOME": str(home)}
    done = await asyncio.to_thread(
        subprocess.run, [sys.executable, *words], cwd=folder, env=env, capture_output=True
    )
    assert done.returncode == 0, done.stderr.decode()
    return json.loads(done.stdout), done.stderr.decode()


async def test_a_session_sends_its_working_directory_or_says_why_not(
    shared: Cluster, tmp_path: Path
) -> None:
    for name in ("a", "b", "large", "home"):
        (tmp_path / name).mkdir()
        (tmp_path / name / f"{name}.csv").touch()
    found, said = await python(shared, tmp_path, "-c", HEAD + SESSION)
    assert found == [[["a.csv"]] * 3, [["b.csv"]] * 3, [[]] * 3, [[]] * 3]
    assert [said.count(f"no files of {tmp_path / one}") for one in ("large", "home")] == [1, 1]


async def test_each_call_of_a_graph_gets_the_files_of_its_moment(
    shared: Cluster, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory, monkeypatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
    (tmp_path / "main.py").write_text(HEAD + LOOPS)
    ((local, *remote), later), _ = await python(shared, tmp_path, "main.py")
    assert remote == [local] * 6
    assert later == ["later", 0]


async def test_a_generator_in_an_argument_is_a_copy(shared: Cluster, tmp_path: Path) -> None:
    (tmp_path / "main.py").write_text(HEAD + STATE)
    is_equal, said = await python(shared, tmp_path, "main.py")
    assert is_equal
    assert said.startswith("quiet")


TYPED = """
name: typed
jobs:
  - {id: made, function: "made.py:made"}
  - id: shown
    depends_on: made
    when: "outputs.made[0] == '2026-12-01' and outputs.made[1] > 12"
    command: 'echo "${{ outputs.made[0] }} ${{ outputs.made[1] }}" > $TITAN_OUTPUT'
"""


async def test_commands_read_the_json_value_of_a_function(shared: Cluster, tmp_path: Path) -> None:
    (tmp_path / "typed.yaml").write_text(TYPED)
    (tmp_path / "made.py").write_text(
        "import datetime, decimal\nfrom titan.sdk import task\n"
        "@task\ndef made(): return datetime.date(2026, 12, 1), decimal.Decimal('12.50')\n"
    )
    env = {"TITAN_MASTERS": shared.addresses[0]}
    code, out, err = await titan("run", "typed.yaml", env=env, cwd=tmp_path)
    assert code == 0, out + err
    rows = json.loads((await titan("output", "made", "--json", env=env))[1])
    assert rows["output"] == ["2026-12-01", "12.50"]
    assert (await titan("output", "shown", env=env))[1] == "2026-12-01 12.50\n"


async def test_a_pipeline_names_the_files_that_nobody_keeps(
    shared: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "p.yaml").write_text("""
jobs:
  - {id: a, command: touch result.txt .hidden}
  - {id: b, command: touch kept.txt, artifacts: {out: [kept.txt]}}
  - {id: c, command: "true", depends_on: b, artifacts: {in: ["b:kept.txt"]}}
  - {id: d, command: touch model.bin, setup: touch tool}
""")
    env = {"TITAN_MASTERS": shared.addresses[0]}
    code, out, err = await titan("run", "p.yaml", env=env, cwd=tmp_path)
    lines = [one for one in (out + err).splitlines() if one[1:3] == ": " and "not kept" in one]
    assert (code, [(one[0], one.split(": ")[-1]) for one in lines]) == (
        0,
        [("a", "result.txt"), ("d", "model.bin")],
    )


KERNEL = """
import os, sys, types
os.chdir("book")
sys.path.insert(0, "")
main = sys.modules["__main__"] = types.ModuleType("__main__")
main.In = [""]  # as in IPython

def cell(text):
    main.In.append(text)
    exec(text, vars(main))
"""
CELLS = """
from kernel import cell
cell(HEAD + "def read(): return Path('data.csv').read_text()")
cell("found = [task(read).submit().result(), TitanExecutor().submit(read).result()]")
cell("import helper")
cell("def scaled(x): return helper.times(x)")
cell("task(scaled).submit(2).result(); print('quiet', file=sys.stderr)")
cell("helper.SCALE = 5")
cell("helper.TABLE = dict(a=1)")
cell("found.append(task(scaled).submit(2).result())")
cell("TitanExecutor().submit(scaled, 2).result(); print(json.dumps(found))")
"""


async def test_a_notebook_sends_its_files_and_its_modules_as_imported(
    shared: Cluster, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    helper = "SCALE = 1\nTABLE = dict()\ndef times(x): return x * SCALE + len(TABLE)"
    (book := tmp_path / "book").mkdir()
    (book / "helper.py").write_text(helper)
    (book / "data.csv").write_text("abc")
    site = tmp_path_factory.mktemp("site")  # as after `pip install --user ipykernel`
    (site / "kernel.py").write_text(KERNEL)
    (site / "launch.py").write_text(f"HEAD = {HEAD!r}{CELLS}")
    found, said = await python(shared, tmp_path, str(site / "launch.py"))
    assert (found, said[:5]) == (["abc", "abc", 2], "quiet")


GLOBALS = """
import types
RATE, NAMES, OPTIONS, _lock = 1, None, types.SimpleNamespace(size=1), None
LIMITS = {"most": 1}

def lock():
    global _lock
    _lock = _lock or threading.Lock()
    return _lock

def rate():
    return RATE

@task
def leaf():
    return [rate(), LIMITS["most"], OPTIONS.size]

@task
async def later():
    return [RATE, leaf.submit().result()]

@task
def items():
    yield RATE

@task
def locked():
    with lock():
        return 0

@task
def flow():
    global RATE
    found = [leaf.submit()]
    RATE = LIMITS["most"] = OPTIONS.size = 7
    found += [leaf.submit(), later.submit(), items.submit()]
    return [one.result() for one in (*found, locked.submit())]

if __name__ == "__main__":
    print(json.dumps(flow.submit().result()))
"""


async def test_calls_get_the_globals_of_their_file_as_a_script(
    shared: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "flows.py").write_text(HEAD + GLOBALS)
    wanted = [[1, 1, 1], [7, 7, 7], [7, [7, 7, 7]], [7], 0]
    assert (await python(shared, tmp_path, "flows.py"))[0] == wanted


IN_APP = "import os, sys; os.chdir('app'); os.execv(sys.executable, [sys.executable, 'main.py'])"
DRAWS = """
from dataclasses import MISSING
from os import environ
from random import random as draw
import dataclasses, functools
import numpy as np
from numpy.random import rand

rng, seen = np.random.default_rng(), set()
mapped = np.memmap('mapped', mode='w+', shape=2)

class Base: ...
class Plugin(Base): ...

@functools.singledispatch
def size(value):
    return sum(map(size, value))

size.register(int, abs)

@functools.cache
def fib(n):
    return n if n < 2 else fib(n - 1) + fib(n - 2)

def shared(_):
    assert (size([-1, [2]]), fib(50)) == (3, 12586269025)
    environ["SET"] = "here"
    return draw(), rand(), MISSING is dataclasses.MISSING and os.getenv("SET") == "here"

def copied(_paths, _file):
    seen.add(mapped.size)
    return rng.random(), len(Base.__subclasses__())

if __name__ == "__main__":
    with TitanExecutor() as pool:
        found = [*pool.map(shared, range(5)), *task(shared).map(range(5)).result()]
    print("quiet", file=sys.stderr)
    task(copied).submit([Path(__file__).parent], open('mapped', 'r+')).result()
    print(json.dumps([len(set(one)) for one in zip(*found)] + [found[0][2]]))
"""


async def test_a_script_s_function_shares_the_objects_of_libraries(
    shared: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "app").mkdir()
    (tmp_path / "app" / "main.py").write_text(HEAD + DRAWS)
    found, said = await python(shared, tmp_path, "-c", IN_APP)
    assert (found, said[:5]) == ([10, 10, 1, True], "quiet")


HUNGRY_CHILD = """
def start():
    code = "import time; held = b'x' * 400 * 2**20; time.sleep(30)"
    return subprocess.run([sys.executable, "-c", code]).returncode

with TitanExecutor(resources={"memory": "200MiB"}) as pool:
    print(json.dumps(str(pool.submit(start).exception())))
"""


async def test_the_caller_hears_of_a_child_that_the_memory_limit_has_killed(
    shared: Cluster, tmp_path: Path
) -> None:
    error, _ = await python(shared, tmp_path, "-c", HEAD + HUNGRY_CHILD)
    assert "one of its processes was killed for lack of memory: its limit is 200 MiB" in error


IMPORT_ORDER = """
def version():
    import helper
    return helper.V

if __name__ == "__main__":
    with TitanExecutor() as pool:
        found = [pool.submit(version).result()]
        sys.path.insert(0, "vendor")
        found += [pool.submit(version).result(), task(version).submit().result(), version()]
    print(json.dumps(found))
"""


async def test_calls_import_in_the_order_of_the_callers_path(
    shared: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "vendor").mkdir()
    (tmp_path / "helper.py").write_text("V = 1")
    (tmp_path / "vendor/helper.py").write_text("V = 2")
    (tmp_path / "main.py").write_text(HEAD + IMPORT_ORDER)
    assert (await python(shared, tmp_path, "main.py"))[0] == [1, 2, 2, 2]


INITIALIZED = """
import multiprocessing
import numpy as np
import settings

RATE, max = 3, 4

def start(*_):
    global scale
    scale = settings.SCALE, os.getenv("MODE")

def made():
    class Options:
        RATE = RATE
        limit = max
        lock = 1
        locks = lock + 1
    return Options.RATE, Options.limit, Options.locks

def count(seen):
    seen["n"] = 1

def refusal(send):
    try:
        send()
    except TypeError as error:
        return str(error).partition(":")[0]

settings.SCALE, os.environ["MODE"], lock, whole = 2, "a", threading.Lock(), np.zeros(4)
with TitanExecutor(initializer=start, initargs=(whole, whole[1:])) as pool:
    found = [pool.submit(made).result()]
    head, tail = whole[:2], whole[1:]
    pool.submit(lambda: np.copyto(head, 1) or tail[0]).result()
    TitanClient().submit(task(serializer="cloudpickle")(lambda: whole[1] + tail[0])).result()
with multiprocessing.get_context("fork").Manager() as manager:
    found.append(refusal(lambda: task(count).submit([manager.dict()]).result()))
    found.append(refusal(lambda: TitanExecutor(initializer=start, initargs=(1, manager.list()))))
print(json.dumps(found))
"""


async def test_initargs_are_checked_as_arguments_and_a_class_body_gets_its_globals(
    shared: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "settings.py").write_text("SCALE = 1")
    (tmp_path / "main.py").write_text(HEAD + INITIALIZED)
    found, said = await python(shared, tmp_path, "main.py")
    assert found == [[3, 4, 2], "argument 'seen' of count", "initargs[1]"]
    causes = (
        "initargs[0] and initargs[1] share memory",
        "MODE changed in os.environ",
    )
    causes += ("head and tail share memory", "whole and tail share memory")
    assert [one for one in causes if one not in said] == []
    assert "copy of scale" not in said


SURROUNDED = """
import decimal
import early

def look(_=None):
    return [Path("a").read_text(), os.getenv("MODE"), str(decimal.Decimal(1) / 3)[:9]]

@task
def nested():
    return task(look).submit().result()

def withheld():
    return [os.getenv("DB_PASS"), os.getenv("LOADED"), early.LEVEL]

if __name__ == "__main__":
    cached, items = task(cache="1h")(look), task(lambda: [1]).submit()
    cached.submit().result()
    os.chdir("sub")
    moved = cached.submit().result()[0]
    os.environ["MODE"] = "prod"
    decimal.getcontext().prec = 3
    ways = task(look), cached, task(isolated=True)(look), task(serializer="pickle")(look), nested
    futures = [*(one.submit() for one in ways), task(look).map(items)[0]]
    found = [one.result() for one in futures]
    of_client = TitanClient().submit(task(look)).result()
    os.environ.update(DB_PASS="word", LOADED=Path("a").read_text(), LEVEL="late")
    print(json.dumps([moved, found, of_client == found[0], task(withheld).submit().result()]))
"""


async def test_submit_takes_along_only_the_directory(shared: Cluster, tmp_path: Path) -> None:
    (tmp_path / "sub").mkdir()
    files = {"main.py": HEAD + SURROUNDED, "early.py": "import os\nLEVEL = os.getenv('LEVEL')"}
    for name, text in {**files, "a": "top", "sub/a": "below"}.items():
        (tmp_path / name).write_text(text)
    found, said = await python(shared, tmp_path, "main.py")
    assert found == ["below", [["below", None, "0.3333333"]] * 6, True, [None] * 3]
    named = ("MODE", "DB_PASS", "LOADED", "LEVEL")
    assert [one for one in named if one not in said] == []


THREADS = """
import joblib, titan.integrations.joblib

found = []
for env in {}, {"OMP_NUM_THREADS": "7"}:
    with joblib.parallel_config("titan", n_jobs=2, env=env):
        names = "OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS"
        found.append(joblib.Parallel()(map(joblib.delayed(os.getenv), names)))
print(json.dumps(found))
"""


async def test_the_processes_of_joblib_divide_the_cpus_unless_threads_are_set(
    shared: Cluster, tmp_path: Path
) -> None:
    (divided, given), _ = await python(shared, tmp_path, "-c", HEAD + THREADS)
    assert 1 <= int(divided[0]) == int(divided[1]) <= max(1, (os.cpu_count() or 1) // 2)
    assert given == ["7", None]


CONSOLE = """
import logging, os, sys
from titan.sdk import task

LOG = logging.getLogger("own")

@task(cache="1h")
def inner(n):
    logging.info("inner %d", n)

@task
def outer(n):
    print("out", n)
    print("err", n, file=sys.stderr)
    LOG.debug("outer")
    logging.debug("hidden")

if __name__ == "__main__":
    logging.basicConfig(level="INFO", format="{levelname} {message}", style="{")
    LOG.setLevel("DEBUG")
    LOG.addHandler(logging.StreamHandler(sys.stdout))
    for n, one in enumerate([outer, inner, outer.options(isolated=True), outer]):
        one.__wrapped__(n) if sys.argv[1] == "here" else one.submit(n).result()
        LOG.setLevel("DEBUG" if n < 2 else "NOTSET")
    if sys.argv[1] == "again":
        task(os.system).submit("echo other >&2").result()
"""


async def test_calls_print_and_log_to_the_streams_of_a_direct_call(shared, tmp_path):
    (tmp_path / "main.py").write_text(CONSOLE)
    env = {**os.environ, "TITAN_MASTERS": shared.addresses[0]}

    async def printed(how, stderr=subprocess.PIPE):
        words = [sys.executable, "main.py", how]
        done = await asyncio.to_thread(
            subprocess.run, words, cwd=tmp_path, env=env, stdout=subprocess.PIPE, stderr=stderr
        )
        return done.returncode, done.stdout, done.stderr

    assert await printed("there") == await printed("here")
    assert b"inner" not in (await printed("there", subprocess.STDOUT))[1]  # a cache hit
    assert (await printed("again"))[2].count(b"stderr") == 1
    job = await shared.client.jobs.get("outer-1")
    assert await shared.client.jobs.logs(job.run, job.id) == "out 0\nerr 0\nouter\nDEBUG outer\n"


ASKS_GIT = """
import os, subprocess

@task
def commit():
    return subprocess.getstatusoutput("git rev-parse HEAD")[0] == 0

if __name__ == "__main__":
    print(json.dumps(commit.submit().result()))
"""


async def test_a_call_gets_the_repository_on_request(shared, tmp_path):
    (tmp_path / "main.py").write_text(HEAD + ASKS_GIT)
    git = "git init -q && git add . && git -c user.name=a -c user.email=a@b commit -qm a"
    await (await asyncio.create_subprocess_shell(git, cwd=tmp_path)).wait()
    found, said = await python(shared, tmp_path, "main.py")
    assert (found, said) == (False, "")
    (tmp_path / ".titanignore").write_text("!.git")
    found, said = await python(shared, tmp_path, "main.py")
    assert (found, said) == (True, "")


AFRESH = """
@task
def count(is_outer):
    return [os.getpid(), *(TitanClient().submit(count, False).result() if is_outer else [])]

if __name__ == "__main__":
    print(json.dumps([it for _ in range(6) for it in TitanClient().submit(count, True).result()]))
"""


async def test_two_executions_of_a_program_share_no_process(shared, tmp_path):
    (tmp_path / "main.py").write_text(HEAD + "import os" + AFRESH)
    first, second = [{*(await python(shared, tmp_path, "main.py"))[0]} for _ in range(2)]
    assert (first & second, len(first) < 12) == (set(), True)


FINALIZED = """
import multiprocessing.util

def prepare(path):
    multiprocessing.util.Finalize(None, flush, args=[path], exitpriority=1)
    sys.rows = []

def flush(path):
    with open(path, "a") as file:
        file.writelines(sys.rows)

with TitanExecutor(initializer=prepare, initargs=sys.argv[1:]) as pool:
    for row in "123":
        pool.submit(lambda row: sys.rows.append(row), row).result()
print(json.dumps(Path(sys.argv[1]).exists() and Path(sys.argv[1]).read_text()))
"""


async def test_finalizers_have_run_when_an_executor_ends(shared, tmp_path, tmp_path_factory):
    (tmp_path / "main.py").write_text(HEAD + FINALIZED)
    finalized = tmp_path_factory.mktemp("finalized") / "file"
    assert (await python(shared, tmp_path, "main.py", str(finalized)))[0] == "123"
