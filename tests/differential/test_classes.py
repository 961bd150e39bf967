"""A script's classes behave in calls as they do here, or the caller is told what calls lack."""

import re

import pytest

from tests.differential.test_sessions import HEAD, python

pytestmark = pytest.mark.cluster

CLASSES = """
import dataclasses, enum, typing

class Base:
    width = 1
class Wide:
    width = 2
class Middle(Wide): ...
class Record(Middle, Base):
    name, width, age = "n", 1, "a"
    class Inner:
        def scale(self):
            return SCALE

class Level(enum.Enum):
    WARNING = WARN = 30
    ERROR = 40

class Color(enum.IntFlag, boundary=enum.CONFORM):
    RED, GREEN, BOTH = 1, 2, 3

class Planet(enum.Enum):
    EARTH = (6, 2)
    def __init__(self, mass, radius):
        self.density = mass / radius

class Unit(str, enum.Enum):
    METRE, SECOND = ("m", 1), ("s", 2)
    def __new__(cls, symbol, code):
        made = str.__new__(cls, symbol)
        made._value_ = code
        return made

@dataclasses.dataclass(frozen=True)
class Legs:
    count: int
class Animal(Legs, enum.Enum):
    DOG = 4

@dataclasses.dataclass(slots=True)
class Point:
    x: int = 1
class Pair(typing.NamedTuple):
    left: int
class Private:
    __slots__ = ("__kept",)
    def __init__(self):
        self.__kept = 2

def facts():
    return [
        [name for name in vars(Record) if name[0] != "_"], Record.width, Record.Inner.__qualname__,
        list(Level.__members__), Level["WARN"].name, [one.name for one in Level],
        Color(7).name, list(Color.__members__), int(~Color.RED), Planet((6, 2)).density,
        "k" + Unit.METRE, Unit(2).name, Unit.METRE.value, Animal.DOG.count, repr(Animal.DOG.value),
        hasattr(Point(), "__dict__"), Private()._Private__kept, Pair(1).left,
    ]

def values(*given):
    return (*given, Level.WARN, Color.BOTH, Planet.EARTH, Unit.SECOND, Point(3), Record.Inner())

class Doubler:
    @classmethod
    @task
    def double(cls, x=1):
        return 2 * x

SCALE = 1
if __name__ == "__main__":
    assert Doubler.double(5) == 10
    if sys.version_info < (3, 13):  # later ones give `submit` no class, and it refuses
        assert Doubler.double.map([5, 6]).result() == [10, 12]
    found = [facts()]
    with TitanExecutor() as pool:
        found += [pool.submit(facts).result(), task(facts).submit().result()]
        *back, inner = pool.submit(values, Point(2), Unit.METRE).result()
    SCALE = 2
    assert (*back, inner.scale()) == (*values(Point(2), Unit.METRE)[:-1], 2)
    print(json.dumps(found))
"""


async def test_copies_of_classes_are_faithful(shared, tmp_path) -> None:
    (tmp_path / "main.py").write_text(HEAD + CLASSES)
    (here, *there), _ = await python(shared, tmp_path, "main.py")
    assert there == [here, here]


TOP_LEVEL = """
import copyreg, doctest, logging
import pandas as pd

logging.basicConfig(level=logging.INFO)
sys.setrecursionlimit(2000)

@pd.api.extensions.register_series_accessor("own")
class Own: ...

copyreg.pickle(Own, lambda _: (Own, ()))

def by_name():
    logging.info("looking")
    return hasattr(sys.modules[__name__], "Own")

def tests():
    return doctest.testmod().failed

def plain():
    return __name__

if __name__ == "__main__":
    print(json.dumps([task(one).submit().result() for one in (by_name, tests, plain)]))
"""


async def test_what_the_top_level_does_not_give_to_calls_is_named(shared, tmp_path) -> None:
    (tmp_path / "main.py").write_text(HEAD + TOP_LEVEL)
    _, said = await python(shared, tmp_path, "main.py")
    assert set(re.findall(r"\b(?:by_name|tests|plain)(?= finds)", said)) == {"by_name", "tests"}
    assert set(re.findall(r"program's ([\w.]+)", said)) == {
        "copyreg.pickle",
        "logging",
        "pandas.api.extensions.register_series_accessor",
        "sys.setrecursionlimit",
    }
