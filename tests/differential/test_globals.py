"""A call gets the globals that its caller has changed in any way, or the caller is told which."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster
from tests.differential.test_sessions import HEAD, python

pytestmark = pytest.mark.cluster

SETTINGS = """
import functools, logging, os, threading, time, types, uuid
from pathlib import Path
import numpy as np
import pandas as pd

CONFIG = dict(x=1, root=Path(__file__).parent, started=time.time())
RATE, EPOCHS, EARLY = float("1"), int("1"), dict(n=1)
ARRAY, FRAME, LARGE = np.ones(3), pd.DataFrame({"a": [1]}), list(range(300_000))
PID, TOKEN, LOG, LOCK = os.getpid(), uuid.uuid4().hex, logging.getLogger("app"), threading.Lock()
HANDLERS, _cache = {}, {}

class Limits:
    most = 1
    class Inner:
        least = 1

OPTIONS = functools.partial(dict, n=1)

def register(function):
    HANDLERS[function.__name__] = function
    return function

def cached():
    return _cache.setdefault("pid", os.getpid())

def default(options=dict(n=1)):
    return options
"""
TASKS = """
import os
import settings
from settings import EARLY
from titan.sdk import TitanClient, task

DERIVED = 2 * settings.EARLY["n"]

@settings.register
def handler():
    return 1

@task
def read():
    found = settings.CONFIG["x"], settings.RATE, settings.EPOCHS, settings.ARRAY[0]
    more = settings.FRAME["a"][0], settings.LARGE[1], settings.Limits.most, settings.default()["n"]
    more += settings.Limits.Inner.least, settings.OPTIONS()["n"]
    return [int(one) for one in (*found, *more)]

@task
def early():
    return [min(EARLY["n"], settings.EARLY["n"]), DERIVED]

@task
def natural():
    with settings.LOCK:
        settings.LOG.info("%s %s", settings.TOKEN, settings.CONFIG["started"])
    return [settings.PID == os.getpid() == settings.cached(), settings.HANDLERS["handler"]()]

@task
def rate():
    return settings.RATE

@task(isolated=True)
def flow():
    setattr(settings, "RATE", 9)
    return rate.submit().result()
"""
CHANGES = """
import argparse
import settings

def change(module, value):
    cfg = module.CONFIG
    cfg["x"] = value
    setattr(module, "RATE", value)
    parser = argparse.ArgumentParser()
    parser.add_argument("--epochs", dest="EPOCHS", type=int)
    parser.parse_args(["--epochs", str(value)], namespace=module)
    for one, key in ((module.ARRAY, 0), (module.LARGE, 1), (module.default(), "n")):
        one[key] = value
    frame, limits = module.FRAME, module.Limits
    frame.loc[0, "a"] = limits.most = limits.Inner.least = module.OPTIONS.keywords["n"] = value

if __name__ == "__main__":
    table = settings.EARLY
    table["n"] = 4
    import tasks

    def in_script():
        return settings.CONFIG["x"]

    tasks.natural()
    found = [tasks.natural.submit().result(), TitanClient().submit(tasks.natural).result()]
    found += [tasks.early.submit().result(), tasks.flow.submit().result()]
    for value in (1, 2, 3):
        if value > 1:
            change(settings, value)
        found.append([*tasks.read.submit().result(), task(in_script).submit().result()])
    print("quiet", file=sys.stderr)
    TitanClient().submit(tasks.read).result()
    print(json.dumps(found))
"""


def named(said: str) -> set[str]:
    return set(re.findall(r"has (?:set|changed) ([\w.]+)", said))


async def test_changed_globals_travel_or_are_named_and_others_stay_the_workers(
    shared: Cluster, tmp_path: Path
) -> None:
    for name, text in (("settings", SETTINGS), ("tasks", TASKS), ("main", HEAD + CHANGES)):
        (tmp_path / f"{name}.py").write_text(text)
    found, said = await python(shared, tmp_path, "main.py")
    assert found == [[True, 1], [True, 1], [4, 8], 9, [1] * 11, [2] * 11, [3] * 11]
    assert said.startswith("quiet")
    names = "CONFIG RATE EPOCHS ARRAY FRAME LARGE Limits.most default.__defaults__"
    names += " Limits.Inner.least OPTIONS"
    assert named(said) == {f"settings.{one}" for one in names.split()}


SCRIPT = """
import settings
before = settings.EARLY
before["n"] = 2
{head}
OWN, KEPT, FILLED = dict(n=1), dict(n=1), dict()

@task
def own():
    return [OWN["n"], KEPT["n"], FILLED["n"], LATER["n"], settings.EARLY["n"], settings.PID]

FILLED["n"] = 1
LATER = dict(n=1)

if __name__ == "__main__":
    for one in (globals()["OWN"], ):
        one["n"] = 2
    print(KEPT, FILLED, file=sys.stderr)
    TitanClient().submit(own).result()
    print(0)
"""


async def test_changes_are_named_where_no_import_was_seen(shared: Cluster, tmp_path: Path) -> None:
    for name, text in (
        ("settings", SETTINGS),
        ("tasks", TASKS),
        ("main", SCRIPT.format(head=HEAD)),
    ):
        (tmp_path / f"{name}.py").write_text(text)
    _, said = await python(shared, tmp_path, "main.py")
    assert named(said) == {"OWN"}  # workers import the script, and repeat the rest


HIDDEN = """
import contextvars, enum, functools, itertools, random, threading, types
import numpy as np

RNG, NUMPY, IDS = random.Random(0), np.random.default_rng(0), itertools.count()
MODELS = dict(a=type("Model", (), dict(rate=1)))

class Level(enum.Flag):
    LOW, HIGH = 1, 2
    def __init__(self, value):
        self.rate = 1

Size = enum.Enum("Size", dict(S=[1]))
CHOSEN = dict(a=enum.Enum("Speed", "FAST").FAST)

class Watched(type):
    def __setattr__(cls, name, value):
        super().__setattr__(name, value)

class Table(metaclass=Watched):
    rate = 1

VARIABLE, LOCAL, BY_NAME = contextvars.ContextVar("v", default=1), threading.local(), 1

def _make():
    value = 1
    def get():
        return value
    def put(new):
        nonlocal value
        value = new
    return get, put

get, put = _make()

@functools.lru_cache
def settings():
    return types.SimpleNamespace(rate=1)

@functools.cache
def only_read():
    return dict(rate=1)

@functools.singledispatch
def show(value):
    return 1

def memoized(function):
    seen, calls = {}, 0
    def wrapper(key):
        nonlocal calls
        calls += 1
        return seen.setdefault(key, function(key))
    return wrapper

@memoized
def double(value):
    return 2 * value
"""
HIDDEN_CHANGES = """
import importlib
import hidden

HERE = Path(__file__).parent
DATA, NAME = HERE / "data", Path(__file__).stem

def unchanged():
    flags = ~hidden.Level.LOW | hidden.Level.LOW, hidden.Size.S.value, hidden.Table.rate
    return hidden.only_read()["rate"], hidden.double(2), NAME, hidden.MODELS["a"].rate, str(flags)

def read():
    local = getattr(hidden.LOCAL, "rate", 1)
    local += hidden.RNG.random() + hidden.NUMPY.random() + next(hidden.IDS) + hidden.MODELS["a"].rate
    local += hidden.Level.LOW.rate + hidden.Size.S.value[0] + hidden.Table.rate + len(hidden.CHOSEN)
    return hidden.VARIABLE.get(), local, hidden.get(), hidden.settings().rate, hidden.show(1.5)

def by_name():
    return vars(importlib.import_module("hid" + "den"))["BY" + "_NAME"]

if __name__ == "__main__":
    table = hidden.only_read()
    print(table["rate"], unchanged(), file=open(os.devnull, "w"))
    task(unchanged).submit().result()
    print("quiet", file=sys.stderr)
    hidden.VARIABLE.set(2)
    hidden.LOCAL.rate = hidden.BY_NAME = 2
    hidden.put(2)
    hidden.RNG.seed(2), hidden.NUMPY.random(), next(hidden.IDS)
    hidden.MODELS["a"].rate = hidden.Level.LOW.rate = hidden.Size.S.value[0] = 2
    hidden.Table.rate = hidden.CHOSEN["a"].rate = 2
    chosen = hidden.settings()
    chosen.rate = 2
    hidden.show.register(float, abs)
    task(read).submit().result()
    print(task(by_name).submit().result())
"""


async def test_state_that_cannot_travel_is_named(shared: Cluster, tmp_path: Path) -> None:
    (tmp_path / "hidden.py").write_text(HIDDEN)
    (tmp_path / "main.py").write_text(HEAD + HIDDEN_CHANGES)
    found, said = await python(shared, tmp_path, "main.py")
    assert (found, said[:5]) == (2, "quiet")
    expected = {"VARIABLE", "LOCAL", "get", "show", "RNG", "NUMPY", "IDS", "MODELS"}
    expected |= {"Level", "Size", "CHOSEN", "Table"}
    assert set(re.findall(r"\bhidden\.(\w+)", said)) == expected


KEPT = """
import os

SEEN, RATE = set(), 1

def new(items):
    found = sorted(set(items) - SEEN)
    SEEN.update(items)
    return found

def price(rate=None):
    global RATE
    RATE = rate or RATE
    return RATE
"""
KEPT_CALLS = """
import csv, decimal, sys, kept

def digits(most=None):
    decimal.getcontext().prec = most or decimal.getcontext().prec
    return decimal.getcontext().prec

if __name__ == "__main__":
    found = [task(kept.new).submit([1]).result()]
    for rate in (5, None):
        with TitanExecutor(1) as pool:
            found += [pool.submit(kept.new, [1]).result(), pool.submit(kept.price, rate).result()]
            found += [pool.submit(csv.field_size_limit, 9).result()]
    found += [task(digits, cache="1h").submit(None if sys.argv[1:] else 3).result()]
    print(json.dumps(found))
"""


async def test_what_calls_keep_in_globals_reaches_no_other_program_or_executor(
    shared: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "kept.py").write_text(KEPT)
    (tmp_path / "main.py").write_text(HEAD + KEPT_CALLS)
    for arguments, digits in (((), 3), (("later",), 28)):
        found, _ = await python(shared, tmp_path, "main.py", *arguments)
        assert found == [[1], [1], 5, 131072, [1], 1, 131072, digits]


DIGITS = """
from decimal import Decimal, getcontext

def third():
    getcontext().prec += 0
    return len(str(Decimal(1) / 3)) - 2

def coarsen():
    getcontext().prec = 5

task(coarsen).submit().result()
assert task(lambda: len(str(Decimal(1) / 3))).submit().result() == 30
found = [task(third).submit().result()]
print("quiet", file=sys.stderr)
getcontext().prec = 50
print(json.dumps([*found, task(third).submit().result(), TitanExecutor().submit(third).result()]))
"""


async def test_only_submit_takes_along_the_decimal_context(shared: Cluster, tmp_path: Path) -> None:
    (tmp_path / "main.py").write_text(HEAD + DIGITS)
    found, said = await python(shared, tmp_path, "main.py")
    assert (found, said) == ([28, 50, 28], "quiet\n")


MODELS = """
RATE = 1

class Model:
    def predict(self):
        return RATE

def make():
    return Model()
"""
MODEL_CALLS = """
import models

def first(given):
    return given["models"][0].predict()

def predict(model):
    return model.predict()

if __name__ == "__main__":
    found = []
    for models.RATE in (1, 2, 3):
        found.append(task(first).submit({"models": [models.Model()]}).result())
        found.append(task(predict).submit(task(models.make).submit()).result())
    print(json.dumps(found))
"""


async def test_objects_in_containers_and_futures_get_the_globals_of_their_methods(
    shared: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "models.py").write_text(MODELS)
    (tmp_path / "main.py").write_text(HEAD + MODEL_CALLS)
    assert (await python(shared, tmp_path, "main.py"))[0] == [1, 1, 2, 2, 3, 3]


NAMESAKE = """
class Model:
    def size(self):
        return 1

@task
def first(given):
    return bool(Model())

if __name__ == "__main__":
    for size in ([1], [2]):
        found = [TitanClient().submit(first, size).result(), first.submit(list(size)).result()]
        size.append(3)
    print(json.dumps(found))
"""


async def test_a_variable_is_not_read_because_a_method_has_its_name(
    shared: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "main.py").write_text(HEAD + NAMESAKE)
    found, said = await python(shared, tmp_path, "main.py")
    assert (found, named(said)) == ([True, True], set())


REGISTRY = """
import collections

STEPS, BY_NAME = [], collections.OrderedDict()

def register(function):
    STEPS.append(function)
    BY_NAME.update({function.__name__: function})
    return function

class Rule:
    factor = 1

def apply(value):
    return [one(value) for one in STEPS], len(BY_NAME) + getattr(apply, "more", 0)

def rules(value):
    return [one.factor * value for one in Rule.__subclasses__()]
"""
PLUGIN = """
import core

@core.register
def double(value):
    return 2 * value

class Triple(core.Rule):
    factor = 3
"""
EXTENDED = """
import core, plugin

@task
def applies(value):
    return core.apply(value)

@task
def imports_too(value):
    import plugin
    return core.apply(value), core.rules(value)

if __name__ == "__main__":
    found = [imports_too.submit(10).result()]
    with TitanExecutor() as executor:
        found.append(executor.submit(imports_too.__wrapped__, 10).result())
        print("quiet", file=sys.stderr)
        found.append(applies.submit(10).result())
        core.apply.more = 1
        executor.submit(core.apply, 10).result()
    print(json.dumps(found))
"""


@pytest.mark.parametrize(
    "first", ["", "import core, plugin\n"], ids=["after Titan", "before Titan"]
)
async def test_what_another_import_has_registered_travels_or_is_named(
    shared: Cluster, tmp_path: Path, first: str
) -> None:
    for name, text in (("core", REGISTRY), ("plugin", PLUGIN), ("main", first + HEAD + EXTENDED)):
        (tmp_path / f"{name}.py").write_text(text)
    found, said = await python(shared, tmp_path, "main.py")
    assert found[:2] == [[[[20], 1], [30]]] * 2
    assert first or said.startswith("quiet")  # of earlier imports, only the source can tell
    assert found[2][0] == [20]
    registries = set() if first else {"core.STEPS", "core.BY_NAME"}
    assert set(re.findall(r"\b(?:core|plugin)\.\w+", said)) == {"core.apply", *registries}


FROM_FILES = {
    "early": 'import json\nRATE = json.load(open("early.json"))\n',
    "loading": """
import json
from pathlib import Path

ROOT = Path(__file__).parent

def load(name):
    return json.loads((ROOT / "configs" / f"{name}.json").read_text())
""",
    "settings": """
import configparser, dataclasses, json, os
import loading
from early import RATE

LOADED = loading.load("a")
PARSER = configparser.ConfigParser()
PARSER.read(loading.ROOT / "c.ini")
DOUBLE = 2 * RATE
PLACE = loading.ROOT / "early.json"
OPTIONAL = json.load(open("later.json")) if os.path.exists("later.json") else 1
FILLED = {}

def fill():
    FILLED["n"] = json.load(open("early.json"))

fill()
with open("same.json") as file:
    SAME = json.load(file), os.getpid()

@dataclasses.dataclass
class Options:
    rate: int = RATE

def read(rate=RATE):
    is_own = SAME[1] == os.getpid() and PLACE.parent.samefile(".") and OPTIONAL == FILLED["n"] == 1
    return [RATE, LOADED, PARSER.getint("a", "n"), DOUBLE // 2, rate, json.load(open(PLACE)), is_own]

def options():
    return Options().rate
""",
    "main": "import early\n"
    + HEAD
    + """
import settings
from titan.integrations.futures import TitanExecutor

found = []
with TitanExecutor() as pool:
    for value in (2, 3):
        found.append(task(settings.read).submit().result())
        for name in ("early.json", "later.json", "configs/a.json", "c.ini"):
            Path(name).write_text(f"[a]\\nn={value}" if name == "c.ini" else str(value))
    print("quiet", file=sys.stderr)
    task(settings.options).submit().result()
    pool.submit(settings.read).result()
print(json.dumps(found))
""",
}


async def test_a_global_from_a_file_that_has_changed_stays_the_callers_or_is_named(
    shared: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "configs").mkdir()
    for name in ("early.json", "same.json", "configs/a.json", "c.ini"):
        (tmp_path / name).write_text("[a]\nn=1" if name == "c.ini" else "1")
    for name, text in FROM_FILES.items():
        (tmp_path / f"{name}.py").write_text(text)
    found, said = await python(shared, tmp_path, "main.py")
    assert found == [[1, 1, 1, 1, 1, 1, True], [1, 1, 1, 1, 1, 2, True]]
    assert said.startswith("quiet")
    names = ("Options", "RATE", "LOADED", "PARSER", "DOUBLE", "read.__defaults__", "FILLED")
    assert set(re.findall(r"settings\.([\w.]+)", said)) >= set(names)
    assert not re.search("SAME|PLACE", said)


COPIES = """
import numpy as np, pandas as pd

FRAME, LEAST, TABLE = pd.DataFrame(dict(a=[1, 2, 2])), 1, {}
COLUMN = np.arange(4, dtype=">u2")[::2]

def read():
    return int(FRAME.query("a > @LEAST").a.sum()), len(TABLE), COLUMN.tobytes().hex()

def scaled(x):
    return x * getattr(scaled, "by", 1)

def initialize(by):
    scaled.by = by

with TitanExecutor(1, initializer=initialize, initargs=(5,)) as pool:
    TABLE["map"] = pool.map
    print(json.dumps([pool.submit(scaled, 2).result(), *pool.submit(read).result()]))
"""


async def test_the_copy_of_a_script_has_queried_globals_and_initialized_attributes(
    shared: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "main.py").write_text(HEAD + COPIES)
    assert await python(shared, tmp_path, "main.py") == ([10, 4, 1, "00000002"], "")


DRAWN = """
import random
from datetime import datetime

ROWS, NAMES = list(range(100)), [1, 2, 3, 4, 5, 6, 7, 8, 9]
random.shuffle(ROWS)
random.shuffle(NAMES)
TRAIN = ROWS[:80]
WORDS = list(set("abcdefghijklmnop"))
INDEX = {word: at for at, word in enumerate(WORDS)}
SORTED = sorted(list(set("ab")))
OUT = f"runs/{datetime.now()}"
random.seed(1)
FIXED = random.random()

def read():
    return TRAIN, NAMES, INDEX, SORTED, FIXED, OUT[:4]
"""


async def test_what_an_import_draws_by_chance_travels(shared, tmp_path):
    (tmp_path / "data.py").write_text(DRAWN)
    script = "import data\nprint(json.dumps(task(data.read).submit().result() == data.read()))"
    (tmp_path / "main.py").write_text(HEAD + script)
    found, said = await python(shared, tmp_path, "main.py")
    assert (found, said) == (True, "")


UNSENT = """
import multiprocessing

LOCK = multiprocessing.Lock()

def locked():
    return LOCK.acquire()

with TitanExecutor() as pool:
    pool.submit(locked)
print(0)
"""


async def test_an_unsent_call_is_named(shared, tmp_path):
    (tmp_path / "main.py").write_text(HEAD + UNSENT)
    _, said = await python(shared, tmp_path, "main.py")
    assert said.count("locked:") == 1


COUNTED = """
import copyreg, logging

RATE = float("1")
logging.getLogger("other").setLevel(logging.DEBUG)

class Counted(list):
    pickles = 0
    def __getstate__(self):
        self.pickles += 1
        return dict(vars(self))

class Maker(type):
    def __new__(cls, base):
        return super().__new__(cls, "Made", (base,), {})
    def __init__(cls, base):
        pass

copyreg.pickle(Maker, lambda kind: (Maker, kind.__bases__))

@task
def read(given, other=()):
    logging.info("reading")
    print(end=" ")
    return [given.pickles, len(given), RATE]
"""
AS_IN_A_POOL = """
import counted, logging, multiprocessing
from concurrent.futures import ProcessPoolExecutor

def prepare(factor):
    global FACTOR
    FACTOR = factor

def scaled(n):
    return n * FACTOR

@task
def pooled(kind, factor):
    with kind(2, initializer=prepare, initargs=[factor]) as pool:
        return list(pool.map(scaled, [1, 2]))

logging.basicConfig(level="INFO")
counted.RATE = 2
found = []
for size in 1, 100_000:
    given = counted.Counted(range(size))
    found += [counted.read.submit(given, other).result() for other in ((), [given])]
found.append(task(sum).submit(counted.Maker(list)([1, 2])).result())
for factor, kind in enumerate([multiprocessing.Pool, ProcessPoolExecutor] * 2):
    found.append(pooled.submit(kind, factor).result())
TitanClient().submit(counted.read.options(serializer="pickle"), given).result()
print(json.dumps(found))
"""


async def test_arguments_and_functions_are_pickled_as_for_a_process_pool(shared, tmp_path):
    (tmp_path / "counted.py").write_text(HEAD + COUNTED)
    (tmp_path / "main.py").write_text(HEAD + AS_IN_A_POOL)
    found, said = await python(shared, tmp_path, "main.py")
    assert found[:4] == [[count, size, 2] for size in (1, 100_000) for count in (1, 2)]
    assert found[4:] == [3, [0, 0], [1, 2], [2, 4], [3, 6]]
    assert said.count("[hidden_output]") == 1


HASHES = """
import multiprocessing, os

def hashed():
    return [hash("a"), os.environ.get("PYTHONHASHSEED"), multiprocessing.current_process().daemon]

found = [task(hashed).options(isolated=one).submit().result() for one in (False, True)]
for _ in range(2):
    with TitanExecutor() as pool:
        found.append(pool.submit(hashed).result())
print(json.dumps([hash("a"), *found]))
"""


@pytest.mark.parametrize("seed", ["random", "0", "7"])
async def test_calls_share_a_hash_seed(shared, tmp_path, monkeypatch, seed):
    monkeypatch.setenv("PYTHONHASHSEED", seed)
    (tmp_path / "main.py").write_text(HEAD + HASHES)
    (own, *found), said = await python(shared, tmp_path, "main.py")
    assert found == [[found[0][0], seed if seed == "7" else None, False]] * 4
    assert (own != found[0][0], said) == (seed == "random", "")


CACHED_PATH = """
import pathlib, sys
read = lambda path: len(pathlib.Path(path).read_bytes()) > 0
task(read).submit(json.__file__).result()
print("quiet", file=sys.stderr)
print(json.dumps(task(read, cache="1h").submit(json.__file__).result()))
"""


async def test_a_cached_call_with_a_file_outside_the_project_is_warned_of(shared, tmp_path):
    (tmp_path / "main.py").write_text(HEAD + CACHED_PATH)
    found, said = await python(shared, tmp_path, "main.py")
    assert (found, said[:5], "cache" in said) == (True, "quiet", True)
