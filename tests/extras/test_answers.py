"""What an HTTP caller gets for a result, and what stays for Python readers."""

import dataclasses
import datetime
import enum
import json
from collections import Counter
from pathlib import Path
from typing import Any, TypedDict

import msgspec
import pydantic
import pytest

from titan.calls import pickles
from titan.calls.answers import NotAnswered, answer_in
from titan.calls.plain_outputs import NoJson
from titan.calls.schemas import signature_of
from titan.calls.signature import arguments_of, inputs_of
from titan.calls.values import Noted, decode_result, noted_result, notes_in
from titan.errors import InvalidSpec
from titan.exec.functions.http_answers import Answers
from titan.fsm.state.records import PipelineVersion
from titan.master.http.task_schemas import checked_arguments
from titan.spec.call_marks import PICKLED
from titan.spec.call_values import CannotTravel
from titan.spec.task_signature import read_signature


class Public(pydantic.BaseModel):
    name: str = pydantic.Field(serialization_alias="userName")
    pin: str = pydantic.Field("HIDDEN", exclude=True)


class Stored(Public):
    hash: str = "HIDDEN"


class Team(pydantic.BaseModel):
    lead: Public


class Price(pydantic.BaseModel):
    net: float

    @pydantic.computed_field
    def gross(self) -> float:
        return self.net * 2

    @pydantic.field_serializer("net")
    def with_cents(self, net: float) -> str:
        return f"{net:.2f}"


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


@pydantic.dataclasses.dataclass
class Card:
    last: str
    number: str = pydantic.Field("HIDDEN", exclude=True)


@dataclasses.dataclass
class Page:
    user: Public


@dataclasses.dataclass
class Point:
    x: Any


@dataclasses.dataclass
class Secretive(Point):
    y: str = "HIDDEN"


class Reply(msgspec.Struct, tag=True, rename="camel", omit_defaults=True):
    the_user: Public
    card: Card | None = None


class LongReply(Reply):
    trace: str = ""


class Entry(TypedDict):
    user: Public


class Plan(enum.Enum):
    PAID = "paid"


STORED, SHOWN = Stored(name="a"), {"userName": "a"}


def stored(value: Any) -> Noted:
    try:
        encoded = noted_result(value)
    except CannotTravel:
        return Noted(pickles.dump_result(value))
    return Noted(bytes(encoded.data), encoded.notes)


@pytest.mark.parametrize(
    ("hint", "value", "answer"),
    [
        (Public, STORED, SHOWN),
        (Public | None, STORED, SHOWN),
        (Public | None, None, None),
        (Public, {"name": "a", "hash": "HIDDEN"}, SHOWN),
        (dict[str, list[Public]], {"k": [STORED]}, {"k": [SHOWN]}),
        (None, {"k": (Public(name="a"), Card("1"))}, {"k": [SHOWN, {"last": "1"}]}),
        (pydantic.BaseModel, Public(name="a"), SHOWN),
        (Price, Price(net=5), {"net": "5.00", "gross": 10.0}),
        (pydantic.RootModel[list[int]], pydantic.RootModel[list[int]]([1, 2]), [1, 2]),
        (Login, Login(password="HIDDEN"), {"password": "**********"}),
        (Page, Page(STORED), {"user": SHOWN}),
        (Entry, {"user": STORED}, {"user": SHOWN}),
        (Point, Secretive({True: Path("a")}), {"x": {"true": "a"}}),
        (Reply, Reply(STORED), {"type": "Reply", "theUser": SHOWN}),
        (
            Reply,
            LongReply(STORED, Card("1"), "HIDDEN"),
            {"type": "LongReply", "theUser": SHOWN, "card": {"last": "1"}},
        ),
        (None, (datetime.date(2026, 1, 2), Plan.PAID), ["2026-01-02", "paid"]),
        (list[Public], [Stored(name="a") for _ in range(9000)], [SHOWN] * 9000),
        (list[Login], [Login(password="HIDDEN")] * 9000, [{"password": "**********"}] * 9000),
    ],
)
def test_the_answer_is_the_models_own_json_and_the_result_stays_whole(hint, value, answer):
    before = stored(value)
    data, notes, _ = Answers(hint).added(value, before)
    assert json.loads(answer_in(data, notes)) == answer
    if data.startswith(PICKLED):
        assert pickles.load_result(data, notes=notes) == value
    else:
        assert decode_result(data) == decode_result(before.data)
        assert notes_in(data, notes) == notes_in(before.data, before.notes)


@pytest.mark.parametrize(("hint", "value"), [(Public, {"hash": "HIDDEN"}), (None, Point(1j))])
def test_a_result_that_its_type_cannot_write_has_no_answer(hint, value):
    data, notes, _ = Answers(hint).added(value, stored(value))
    with pytest.raises(NoJson):
        answer_in(data, notes)


@pytest.mark.parametrize("value", [STORED, {"k": [1, STORED]}, Card("1")])
def test_objects_that_were_stored_without_an_answer_are_withheld(value):
    with pytest.raises(NotAnswered):
        answer_in(*stored(value)[:2])


@pytest.mark.parametrize(
    ("value", "answer"), [({"a": (1,)}, {"a": [1]}), (Counter("a"), {"a": 1}), (Plan.PAID, "paid")]
)
def test_plain_data_needs_no_answer(value, answer):
    assert json.loads(answer_in(*stored(value)[:2])) == answer


def test_the_signature_describes_a_model_as_argument_and_as_result():
    def copy(pages: list[Page]) -> Page: ...

    signature = read_signature(signature_of(copy))
    assert signature.result["properties"]["user"] == {"$ref": "#/components/schemas/Public"}
    assert list(signature.components["Public"]["properties"]) == ["userName"]
    assert list(signature.components["Page"]["properties"]["user"]["properties"]) == ["name", "pin"]

    def same(team: Team) -> Team: ...

    signature = read_signature(signature_of(same))
    assert signature.result["properties"]["lead"] == {"$ref": "#/components/schemas/Public-Output"}
    for name, fields in {"Public": ["name", "pin"], "Public-Output": ["userName"]}.items():
        assert list(signature.components[name]["properties"]) == fields

    def reply() -> msgspec.defstruct("Reply", [("theUser", Public)]): ...

    described = read_signature(signature_of(reply)).components["Reply"]
    assert list(described["properties"]["theUser"]["properties"]) == ["userName"]


class Order(pydantic.BaseModel):
    count: int = pydantic.Field(gt=0)
    plan: Plan = Plan.PAID
    at: datetime.datetime | None = None


class Lenient(pydantic.BaseModel):
    tags: list[str]

    @pydantic.field_validator("tags", mode="before")
    @classmethod
    def split(cls, given):
        return given.split(",")


class Named(pydantic.BaseModel, populate_by_name=True):
    user: str = pydantic.Field(alias="userName")


@pytest.mark.parametrize(
    ("name", "value", "problem"),
    [
        ("order", {}, "order.count is required"),
        ("order", {"count": 0}, "order.count must be greater than 0"),
        ("order", {"count": "many"}, "order.count must be a JSON integer"),
        ("order", {"count": 1, "plan": "gold"}, "order.plan must be one of"),
        ("order", {"count": "2", "at": 1_800_000_000, "more": 1}, ""),
        ("lenient", {"tags": "a,b"}, ""),
        ("named", {"user": "a"}, ""),
    ],
)
def test_a_master_refuses_only_arguments_that_their_model_refuses(name, value, problem):
    def take(order: Order | None, lenient: Lenient | None, named: Named | None): ...

    version = PipelineVersion(
        number=1,
        jobs=b"",
        count=1,
        saved_ms=0,
        inputs=inputs_of(take),
        signature=signature_of(take),
    )
    if problem:
        with pytest.raises(InvalidSpec, match=problem):
            checked_arguments(version, {name: value})
        with pytest.raises(InvalidSpec):
            arguments_of(take, {name: json.dumps(value)})
    else:
        assert arguments_of(take, checked_arguments(version, {name: value}))[1][name]


def test_an_array_is_answered_as_a_list(extra):
    value = {"vector": extra("numpy").array([0.5, float("nan")], dtype="float32")}
    data, notes, _ = Answers(None).added(value, stored(value))
    assert json.loads(answer_in(data, notes)) == {"vector": [0.5, None]}
