"""A script's classes behave in calls as they do here, or the caller is told what calls lack."""

import pytest

from tests.differential.test_sessions import HEAD, python

pytestmark = pytest.mark.cluster

CLASSES = """
import argparse, collections, dataclasses, datetime, enum, numbers, pickle, typing
import msgspec, numpy as np, pandas as pd, pydantic, typing_extensions, yaml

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

class Numbered(enum.Enum):
    def __new__(cls):
        made = object.__new__(cls)
        made._value_ = len(cls.__members__) + 1
        cls._value2member_map_[-made._value_] = made
        return made
class Shade(Numbered):
    DARK = ()
    PALE = ()
class Period(datetime.timedelta, enum.Enum):
    WEEK = 7

class Flat(typing.TypedDict):
    x: int
class Deep(Flat):
    z: int

ALL, COUNT = [], 0
class Counted(type):
    def __init__(cls, *given, **_):
        global COUNT
        super().__init__(*given)
        COUNT += 1
class Plugin(metaclass=Counted):
    by_name = {}
    def __init_subclass__(cls, name="default"):
        cls.by_name[name] = cls
        ALL.append(cls.__name__)
class Plain(Plugin): ...
class Fancy(Plugin, name="fancy"): ...
class Quest:
    def __init_subclass__(cls, swallow):
        cls.swallow = swallow
class Grail(Quest, swallow="african"): ...

class Noted(np.ndarray): ...
NOTED = np.arange(3).view(Noted)
NOTED.note = "kept"

UserId, P = typing.NewType("UserId", int), typing.ParamSpec("P")

def user(_: typing.Callable[P, UserId] = None):
    return UserId(7)

T = typing_extensions.TypeVar("T", default=int)
Many = typing_extensions.TypeAliasType("Many", list[T], type_params=(T,))
class Box(pydantic.BaseModel, typing.Generic[T]):
    item: T
    by_kind: typing.ClassVar[dict] = {}
    @classmethod
    def __pydantic_init_subclass__(cls):
        cls.by_kind[getattr(cls, "kind", "")] = cls.__name__
class Crate(Box):
    kind: typing.ClassVar[str] = "crate"

@pydantic.validate_call
def checked(count: int):
    return count

class Monster(yaml.YAMLObject):
    yaml_tag = "!Monster"
    @classmethod
    def from_yaml(cls, loader, node):
        return node.value

class Message(msgspec.Struct, tag=True, rename="camel"):
    user_id: int
    tags: list = []
    def __post_init__(self):
        self.user_id *= 2

class Amount: ...
numbers.Number.register(Amount)

class Fixed(type):
    def __setattr__(cls, name, value): ...
class Limits(metaclass=Fixed):
    top = 3

class Named:
    def __str__(self):
        return "named"
class Table(dict):
    def __setitem__(self, key, value):
        self.setdefault(key, []).append(value)
class Mixed(Table, Named):
    __str__ = Named.__str__
class Key(str):
    def __new__(cls, text):
        return super().__new__(cls, "id-" + text)
class Tally(collections.Counter):
    unit = ""
class Failure(OSError):
    def __init__(self, code):
        super().__init__(f"code {code}")
OBJECTS = [Table(), Key("a"), Tally("aa"), Failure(1), Message(1), pd.DataFrame({"a": [1]})]
OBJECTS[0]["a"], OBJECTS[2].unit, OBJECTS[5].title = 1, "kg", "sales"
PARSER = argparse.ArgumentParser()

class Lenient(enum.EnumType):
    def __getitem__(cls, name):
        return super().__getitem__(name.upper())
class Side(enum.Enum, metaclass=Lenient):
    LEFT = 1

class Shared:
    state = {}
    def __init__(self):
        self.__dict__ = self.state
class Doubling:
    __slots__ = ("x",)
    def __setattr__(self, name, value):
        object.__setattr__(self, name, 2 * value)
SHARED, DOUBLING = Shared(), Doubling()
DOUBLING.x = 1

def variable():
    value = 0
    def put(new):
        nonlocal value
        value = new
    return put, lambda: value
PUT, GET = variable()

def of_libraries():
    return [
        PUT(5) or GET(), PUT(0), Side["left"].value, vars(SHARED) is Shared.state, DOUBLING.x,
        Box(item="1").item, pydantic.TypeAdapter(Many[int]).validate_python(["1"]), checked("2"),
        Crate.by_kind, yaml.load(f"{Monster.yaml_tag} x", yaml.Loader),
        msgspec.json.encode(Message(2)).decode(),
        isinstance(Amount(), numbers.Number), Limits.top, str(Mixed()), repr(OBJECTS), OBJECTS[2].unit,
        OBJECTS[5].title, vars(PARSER.parse_args([])), pickle.loads(pickle.dumps(Point(4))).x,
    ]

def width():
    return Middle.width

def facts():
    return [
        [name for name in vars(Record) if name[0] != "_"], Record.width, Record.Inner.__qualname__,
        list(Level.__members__), Level["WARN"].name, [one.name for one in Level],
        Color(7).name, list(Color.__members__), int(~Color.RED), Planet((6, 2)).density,
        "k" + Unit.METRE, Unit(2).name, Unit.METRE.value, Animal.DOG.count, repr(Animal.DOG.value),
        hasattr(Point(), "__dict__"), Private()._Private__kept, Pair(1).left,
        Shade.PALE.value, Shade(-1).name, Period.WEEK.days, sorted(Deep.__required_keys__),
        Fancy.__name__, ALL[:], COUNT, Plugin.by_name["default"].__name__, Grail.swallow,
        NOTED.note, NOTED.tolist(), user(), of_libraries(),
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
    with TitanExecutor(1) as pool:
        Middle.width = 9
        pool.submit(width).result()
        del Middle.width
        assert pool.submit(width).result() == 2
        pool.submit(lambda: (Fancy(), facts())).result()
        found += [pool.submit(facts).result(), facts()]
    SCALE = 2
    assert (*back, inner.scale()) == (*values(Point(2), Unit.METRE)[:-1], 2)
    print(json.dumps(found))
"""


async def test_copies_of_classes_are_faithful(shared, tmp_path) -> None:
    (tmp_path / "main.py").write_text(HEAD + CLASSES)
    (here, *there), _ = await python(shared, tmp_path, "main.py")
    assert there == [here] * 4


ANNOTATED = """
import dataclasses, datetime, threading, typing
from decimal import Decimal
from typing import Optional

class Guarded:
    lock = threading.Lock()

@dataclasses.dataclass
class Line:
    price: "Optional[Decimal]"
    order: "Order"

@dataclasses.dataclass
class Order:
    lines: list["Line"]
    day: "datetime.date"

class Tolerant:
    guarded: "Guarded"

def hints():
    order = typing.get_type_hints(Order)
    return repr([order, typing.get_type_hints(*typing.get_args(order["lines"])), Tolerant])

if __name__ == "__main__":
    print(json.dumps([hints(), task(hints).submit().result()]))
"""


async def test_a_call_resolves_annotations_that_are_strings(shared, tmp_path) -> None:
    (tmp_path / "main.py").write_text(HEAD + ANNOTATED)
    (here, there), _ = await python(shared, tmp_path, "main.py")
    assert there == here
