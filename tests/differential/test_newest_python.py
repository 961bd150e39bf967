"""A script gets its local results in calls with the lazy imports, sentinels and pools of Python 3.15."""

import pytest

from tests.differential.test_sessions import HEAD, python

pytestmark = pytest.mark.cluster

LAZY = """
lazy import email.mime.text
lazy import email.utils
lazy import statistics
lazy from fractions import Fraction
lazy from factors import triple

@task(cache="1h")
def facts():
    class Third:
        value = Fraction(1, 3)
    text = email.mime.text.MIMEText("a").get_content_type()
    return [statistics.mean([1, 3]), str(Third.value), text, email.utils.quote('"'), triple(2)]

found = [facts.submit().result(), facts()]
print(json.dumps(found))
"""
ONLY_THERE = """
import sys
from titan.integrations.futures import TitanExecutor
lazy import theirs.one
lazy import theirs.two
lazy import theirs as renamed
lazy import theirs.one as first
lazy from theirs import two
lazy from theirs.one import value
lazy import nobody_has_this

class Reader:
    def read(self):
        return renamed.value

def values():
    sys.path.append(PACKAGES)
    found = [theirs.value, theirs.one.value, theirs.two.value, first.value, two.value, value]
    try:
        nobody_has_this.value
    except ImportError:
        return [*found, Reader().read(), "caught"]

@task
def lacking():
    return nobody_has_this.value

with TitanExecutor() as pool:
    found = [pool.submit(values).result()]
found += [task(values).submit().result(), task(cache="1h")(values).submit().result()]
print(json.dumps([*found, lacking.submit().exception().name, "theirs" in sys.modules]))
"""
SENTINELS = """
import dataclasses
from titan.sdk import step
from factors import NONE

UNSET = sentinel("UNSET", repr="<unset>")

def facts(given, default=UNSET):
    return [given is UNSET, default is UNSET, repr(given), UNSET.__name__]

@task
def echo(value):
    return step("echo", lambda: value)

found = [facts(UNSET), task(facts).submit(UNSET).result()]
with TitanExecutor() as pool:
    found.append(pool.submit(facts, UNSET).result())
for one in (UNSET, NONE, dataclasses.MISSING):
    assert echo.submit(frozendict(a=one)).result()["a"] is one
print(json.dumps(found))
"""
POOLS = """
import dataclasses
from multiprocessing import Pool

@dataclasses.dataclass
class Box:
    value: int

def double(x):
    return 2 * x

@task
def doubled(box):
    return Box(double(box.value))

@task
def pooled():
    with Pool(1) as pool:
        return pool.map(double, [1, 2])

def submitting(x):
    with TitanExecutor() as pool:
        return doubled.submit(Box(pool.submit(double, x).result())).result()

if __name__ == "__main__":
    with Pool(1) as pool:
        print(json.dumps([pooled.submit().result(), pool.map(submitting, [3]) == [Box(12)]]))
"""
FACTORS = 'NONE = sentinel("NONE")\ndef triple(x):\n    return 3 * x\n'


async def run(cluster, folder, program):
    (folder / "factors.py").write_text(FACTORS)
    (folder / "main.py").write_text(HEAD + program)
    return (await python(cluster, folder, "main.py"))[0]


async def test_lazy_imports_of_a_script_travel(shared, tmp_path):
    there, here = await run(shared, tmp_path, LAZY)
    assert there == here == [2, "1/3", "text/plain", '\\"', 6]


async def test_a_lazy_import_of_what_only_workers_have_happens_there(shared, tmp_path):
    (package := tmp_path / "site-packages" / "theirs").mkdir(parents=True)
    for name in ("__init__", "one", "two"):
        (package / f"{name}.py").write_text(f"value = {name!r}")
    (folder := tmp_path / "project").mkdir()
    found = await run(shared, folder, f"PACKAGES = {str(package.parent)!r}\n{ONLY_THERE}")
    values = ["__init__", "one", "two", "one", "two", "one", "__init__", "caught"]
    assert found == [values, values, values, "nobody_has_this", False]


async def test_sentinels_keep_their_identity(shared, tmp_path):
    assert await run(shared, tmp_path, SENTINELS) == [[True, True, "<unset>", "UNSET"]] * 3


async def test_a_pool_works_in_a_call_and_its_processes_can_submit(shared, tmp_path):
    assert await run(shared, tmp_path, POOLS) == [[2, 4], True]
