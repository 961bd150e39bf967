"""Seeded programs that write files and change memory in steps, tools and nodes, for `kills.py`."""

from __future__ import annotations

import contextlib
import csv
import functools
import gc
import gzip
import os
import random
import shelve
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import threading
import types
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import langgraph.prebuilt
import numpy as np
from langchain_core.stores import InMemoryStore
from langchain_core.tools import BaseTool
from pydantic_ai import RunContext

from tests.frameworks.killed_langgraph import chain
from tests.frameworks.killed_pydantic_ai import _warm_up, scripted
from tests.frameworks.kills import attempt, check, die, effect, is_retry, sampled
from tests.sizes import LONG
from titan.integrations.langgraph import durable
from titan.limits import STEP_FILES_BYTES_MAX
from titan.sdk import step
from titan.sdk.task.call_order import current_order

REFUSED = "step_not_replayable"
NOTES = []


def append(text, name="report"):
    with open(name, "a") as file:
        file.write(text)


def replace(text):
    with tempfile.NamedTemporaryFile("w", dir=".", delete=False) as file:
        file.write(text + Path("report").read_text())
    Path(file.name).replace("report")


def in_thread(text):
    with ThreadPoolExecutor() as pool:
        pool.submit(append, text).result()


def insert(text, database=None):
    with database or sqlite3.connect("other.db") as opened:
        opened.execute("create table if not exists t (x)").execute(
            "insert into t values (?)", [text]
        )


def shell(command):
    return lambda text: subprocess.run(["sh", "-c", command, text], check=True)


def ways(handle, database):
    rows = csv.writer(handle)
    return [
        *(append, replace, in_thread, insert),
        functools.partial(insert, database=database),
        functools.partial(append, name=".hidden"),
        lambda text: Path("counter").write_text(text[-1]),
        lambda text: Path("large").write_text(text * 100_000),
        lambda text: Path(f"tree/{text}/empty").mkdir(parents=True),
        lambda text: rows.writerow([text]),
        lambda _: shutil.rmtree("tree", ignore_errors=True),
        lambda _: Path("counter").unlink(missing_ok=True),
        shell("echo $0 >> report; chmod +x report"),
        shell("mkdir -p tree; cp report tree/$0; ln -sfn $0 link"),
        shell("ln -f report twin || true"),
        shell("mkdir -p tree; mv tree moved-$0"),
    ]


def contents(path):
    if path.is_symlink() or path.is_dir():
        return path.is_symlink() and str(path.readlink())
    if path.suffix == ".db":
        return [*sqlite3.connect(path).iterdump()]
    return [path.stat().st_mode, path.stat().st_size, path.read_text()[-300:]]


def folder():
    current_order().history.finish()
    return {str(one): contents(one) for one in sorted(Path().rglob("*"))}


def program(seed, framework):
    """Three calls. Each writes before, in and after a step, and in one that fails."""

    def run(_case):
        for name in "report", *map(str, range(seed % 2 * 50)):  # a large folder is not walked
            Path(name).touch()
        handle = open("rows.csv", "w")  # noqa: SIM115
        writers, cart = ways(handle, sqlite3.connect("held.db", check_same_thread=False)), []

        def write(text, count=3):
            for number, one in enumerate(random.Random(f"{seed} {text}").sample(writers, count)):
                one(f"{text}{number}")

        def inner(text, items, own):
            effect(text)
            write(text, 5)
            for one in items, own, NOTES:
                one.append(text)
            os.environ["LAST"] = text

        def failing(text):
            append(text)
            raise KeyError

        def call(name, items):
            write(f"{name}-before")
            with contextlib.suppress(KeyError):
                step("failing", failing, name)
            step("inner", key=name)(inner, name, items, own := [])
            write(f"{name}-after")
            return own

        def tool(ctx: RunContext[list], name: str):
            return call(name, ctx.deps)

        write("first")
        if framework == "pydantic_ai":
            agent = scripted(*([("tool", {"name": one})] for one in "abc"), tools=[tool])
            answer = agent.run_sync("", deps=cart).output
        elif framework == "langgraph":
            nodes = {one: lambda _, name=one: {"log": call(name, cart)} for one in "abc"}
            answer = durable(chain(**nodes).compile()).invoke({"log": []})
        else:
            for name in "abc":
                step("call", key=name)(call, name, cart)
                write(f"{name}-between")
        write("last")
        handle.close()
        return [folder(), framework and [answer, cart, NOTES, os.environ["LAST"]]]

    run.__name__ = f"{framework}-{seed}"
    return run


def lost(case):
    """A step leaves a file that no record can hold."""
    kind, use = case.split("-")
    alike = tempfile.mkdtemp(), tempfile.mkdtemp()
    path = Path(alike[0] if kind == "temporary" else ".", "file")
    with gzip.open("packed", "wt") as packed:

        def write():
            size = STEP_FILES_BYTES_MAX if kind == "large" else 1
            path.write_text(os.environ["KEY"] if kind == "secret" else "x" * size)
            Path("where").write_text(f"\0{path.absolute()}")
            if kind == "compressed":
                packed.write("row")

        step("write", key=0)(write)
    if not is_retry():
        die()
    uses = {"append": lambda: append("", path), "list": lambda: [*path.parent.iterdir()]}
    uses["glob"], uses["others"] = (
        lambda it=one: [*path.parent.glob(it)] for one in ("f*", "*.csv")
    )
    uses["own"] = lambda: step("own", lambda: [*Path(tempfile.mkdtemp()).iterdir()])
    uses |= {"exists": path.exists, "program": lambda: shell("ls $0 || true")("file")}
    uses["link"] = lambda: Path(Path("where").read_text()[1:]).exists()
    uses["rewrite"] = lambda: path.write_text("new") and path.read_text()
    uses.get(use, bool)()
    return current_order().history.finish()


def unnoticed(case):
    """A step leaves a change that neither the size nor the end of one file shows."""
    Path("large").write_bytes(bytes(STEP_FILES_BYTES_MAX if case == "middle" else 1))

    write, read = {
        "middle": (lambda: os.write(it := os.open("large", 1), b"x") and os.close(it), "large"),
        "linked": (lambda: os.link("large", "twin"), "twin"),
    }[case]
    step("write", key=0)(write)
    if not is_retry():
        die()
    append("x", "large" if case == "linked" else "other")
    return len(Path(read).read_bytes())


def linked(case):
    """A step replaces or rewrites a file with a second name, in the job's folder or outside it."""
    Path("report").write_text("old")
    os.link("report", twin := Path("../twin" if case.endswith("outside") else "twin"))
    write = replace if case.startswith("replaces") else Path("report").write_text
    step("write", key=0)(lambda: write("new"))
    return [Path("report").read_text(), twin.read_text()] if is_retry() else die()


def absolute(_case):
    """Steps pass absolute paths, write in temporary folders, stream, and change the directory."""

    def make(top):
        effect("make")
        append("made", path := Path(top or tempfile.mkdtemp(), "file"))
        return {"paths": [path]}

    def lines():
        for one in "ab":
            append(one)
            yield one.upper()

    with tempfile.TemporaryDirectory() as other, tempfile.TemporaryDirectory() as own:
        made = [
            step("own", key=0)(make, own),
            step("new", make, ""),
            step("here", make, Path.cwd()),
        ]
        paths = [one["paths"][0] for one in made]
        step("use", lambda: effect(str([append("+", one) for one in paths])))
        for one in step("lines", lines):
            append(one)
        step("enter", lambda: Path("inner").mkdir() or os.chdir("inner"))
        listed = [[one.name for one in Path(top).iterdir()] for top in (own, other)]
        return [listed, [one.read_text() for one in paths], Path("../report").read_text()]


def opened(case):
    """A step or node uses an object that was opened, or a generator that was seeded, before it."""
    Path("lines").write_text("1\n2\n")
    kinds = {
        "named": (
            tempfile.NamedTemporaryFile,
            lambda it: append("x", it.name),
            lambda it: it.read(),
        ),
        "unnamed": (tempfile.TemporaryFile, lambda it: it.write(b"x"), bool),
        "shelf": (functools.partial(shelve.open, "shelf"), lambda it: it.update(a=1), bool),
        "mapped": (
            lambda: np.memmap("map", mode="w+", shape=99_000),
            lambda it: it.put(0, 1),
            bool,
        ),
        "reader": (Path("lines").open, lambda it: it.readline(), bool),
        "seeded": (bool, lambda _: np.random.rand(), lambda _: np.random.rand()),
    }
    make, use, read = kinds[case]
    held = make()
    if case == "reader":
        durable(chain(a=lambda _: {"log": [use(held)]}).compile()).invoke({"log": []})
    else:
        step("use", key=0)(use, held)
    current_order().history.finish()
    return read(held) if is_retry() else die()


class Interpreter(BaseTool):
    __module__ = langgraph.prebuilt.__name__  # as if it were installed
    name: str = "python"
    description: str = ""
    variables: dict

    def _run(self, code):
        exec(code, {}, self.variables)


def interpreted(case):
    """A library's tool keeps variables, one of which is too large to record."""
    tool = Interpreter(variables={"x": 1, "table": np.zeros(100_000), "store": InMemoryStore()})
    code = {
        "variable": "x = 2",
        "table": "table[77] = 1",
        "module": "import errno as x",
        "store": "store.mset([(1, 2)])",
    }[case]
    durable(chain(a=lambda _: tool.invoke(code)).compile()).invoke({"log": []})
    return getattr(found := tool.variables["x"], "EPERM", found) if is_retry() else die()


def plugged(_case):
    """An installed package, whose name begins as the framework's does, keeps a tool's state."""
    module = sys.modules["pydantic_ai_notes"] = types.ModuleType("pydantic_ai_notes")
    module.__file__ = "/site-packages/pydantic_ai_notes.py"
    exec("class Notes:\n def add(self): self.texts = ['a']", vars(module))
    notes = module.Notes()
    scripted([("add", {})], tools=[notes.add]).run_sync("")
    return notes.texts if is_retry() else die()


def concurrent(case):
    """Steps in two threads, or their caller, write. The second step does not finish at first."""
    has_written, has_read = threading.Event(), threading.Event()
    database = sqlite3.connect("held.db")
    insert("", database)

    def work(name):
        if name == "a" and not is_retry():
            has_written.wait()
        writers = {"appends": append, "rewrites": replace, "programs": shell("echo $0 >> $0")}
        writers.get(case, bool)(name)
        if name == "b" and not is_retry():
            has_written.set()
            has_read.wait()
        return name

    Path("report").touch()
    with ThreadPoolExecutor(1 if is_retry() else 2) as pool, open("rows", "w") as rows:
        for name in pool.map(lambda one: step(case, key=one)(work, one), "ab"):
            rows.write(name)
            insert(name, database)
            if not is_retry() and (name == "b" or case != "caller"):
                die()
            has_read.set()
    found = folder()
    assert (found.pop("rows")[-1], len(found.pop("held.db"))) == ("ab", 6)
    return "".join(one[-1].strip() for one in found.values())


def check_program(seed):
    check(program(seed, ("pydantic_ai", "langgraph", "")[seed % 3]), in_flight=1)


def main(agents):
    os.environ |= {"PYDANTIC_AI_NO_BANNER": "1", "EFFECTS": os.devnull}
    _warm_up()
    gc.collect()  # a search for file objects begins with the young ones
    if agents.isdigit():  # the steps of several long sweeps exceed the limit of one job
        check_program(int(agents))
        return
    refused = "large-append", "large-list", "secret-append", "temporary-list", "compressed-none"
    right = {
        (lost, one): REFUSED
        for one in (*refused, "secret-glob", "secret-exists", "secret-program", "small-link")
    }
    right |= {(lost, one): None for one in ("secret-others", "large-rewrite", "temporary-own")}
    answers = {"appends": "ab", "programs": "ab", "rewrites": REFUSED, "caller": ""}
    right |= {(concurrent, case): one for case, one in answers.items()}
    right |= {
        (plugged, "plug-in"): ["a"],
        (interpreted, "module"): 1,
        (interpreted, "store"): REFUSED,
        (interpreted, "variable"): 2,
        (interpreted, "table"): REFUSED,
    }
    right |= {(opened, one): REFUSED for one in ("unnamed", "shelf", "mapped", "reader")}
    right |= {(unnoticed, "middle"): REFUSED, (unnoticed, "linked"): 2}
    np.random.seed(0)
    right |= {(opened, "named"): "b'x'", (opened, "seeded"): np.random.RandomState(0).rand(2)[1]}
    found = {key: [attempt(*key, number) for number in (1, 2)] for key in sampled(right)}
    wrong = {key[1]: one for key, one in found.items() if one != ["killed", right[key]]}
    assert not wrong, wrong
    for way, texts in ("replaces", ["newold", "old"]), ("rewrites", ["new", "new"]):
        for case in f"{way}-inside", f"{way}-outside":
            assert [attempt(linked, case, number) for number in (1, 2)] == ["killed", texts], case
    check(absolute)
    for seed in () if LONG else range(1):
        check_program(seed)
