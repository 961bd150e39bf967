"""Exceptions on their way from a function to its caller."""

from __future__ import annotations

import dataclasses
import io
import json
import pickle
import subprocess
import threading
import traceback
import urllib.error
from typing import Any

import pytest

from titan.calls.exceptions import dump_error
from titan.common.progress import CallProgress
from titan.errors import Unavailable
from titan.limits import CALL_ERROR_BYTES_MAX
from titan.sdk.call_failed import CallFailed, call_failed

LOADED: list[str] = []


class Trap(Exception):
    def __reduce__(self) -> Any:
        return LOADED.append, ("unpickled",)


def travelled(error: BaseException, *, pickles: bool, unpickles: bool | None = None) -> CallFailed:
    raised = dump_error(error, traceback="there", pickles=pickles, with_code=False)
    assert 0 < len(raised) <= CALL_ERROR_BYTES_MAX
    trusts = pickles if unpickles is None else unpickles
    return call_failed("a", "FAILED", "why", "r", raised=raised, unpickles=trusts)


@pytest.mark.parametrize("pickles", [False, True])
@pytest.mark.parametrize(
    ("error", "attribute"),
    [
        (KeyError((1, "k")), "args"),
        (FileNotFoundError(2, "No such file", "x.csv"), "filename"),
        (UnicodeDecodeError("utf-8", b"\xff", 0, 1, "invalid start byte"), "object"),
        (ModuleNotFoundError("No module named 'x'", name="x"), "name"),
        (json.JSONDecodeError("Expecting value", "{", 1), "pos"),
        (subprocess.CalledProcessError(3, ["false"], output=b"out"), "output"),
        (urllib.error.HTTPError("http://a", 404, "Not Found", {}, io.BytesIO()), "code"),
    ],
    ids=lambda one: one if isinstance(one, str) else type(one).__name__,
)
def test_an_exception_keeps_its_type_message_and_fields(error, attribute, pickles) -> None:
    failed = travelled(error, pickles=pickles)
    assert isinstance(failed, type(error))
    assert (str(failed), failed.reason) == ("a is FAILED: why (run r)", "why")
    assert getattr(failed, attribute) == getattr(error, attribute)
    assert (type(failed.exception), str(failed.exception)) == (type(error), str(error))


@pytest.mark.parametrize("pickles", [False, True])
@pytest.mark.parametrize("argument", [threading.Lock(), "x" * 100_000, "\udc80"], ids=type)
def test_the_type_survives_an_argument_that_cannot_travel(argument, pickles) -> None:
    assert isinstance(travelled(ValueError(argument), pickles=pickles), ValueError)


class Odd(Exception):
    def __init__(self, *, code: int) -> None:
        self.code, self.reply = code, {"lock": threading.Lock()}


class Forwarding(Odd):
    def __getattr__(self, name: str) -> Any:
        return getattr(self.reply, name)


class Unprintable(Odd):
    def __str__(self) -> str:
        return self.reply["text"]


class Empty(Odd):
    def __len__(self) -> int:
        return 0


@dataclasses.dataclass(frozen=True)
class Frozen(Exception):
    code: int


@pytest.mark.parametrize("pickles", [False, True])
@pytest.mark.parametrize("kind", [urllib.error.HTTPError, Forwarding, Unprintable, Empty, Frozen])
def test_an_odd_exception_arrives_usable_also_through_a_parent(kind, pickles) -> None:
    with open(__file__, "rb") as file:
        is_http = kind is urllib.error.HTTPError
        error = kind("http://a", 404, "Not Found", {}, file) if is_http else kind(code=404)
        for _ in range(2):
            failed = travelled(error, pickles=pickles)
            for one in (failed, error := failed.exception):
                assert (isinstance(one, kind), one.code, bool(one)) == (True, 404, True)
                assert not hasattr(one, "missing")
                one.add_note(f"{one} {one!r}")
                assert "there" in "".join(traceback.format_exception(one))


def test_an_unknown_class_arrives_as_its_nearest_base() -> None:
    error = type("Remote", (LookupError,), {"__module__": "not_here"})("gone")
    assert repr(travelled(error, pickles=False).exception) == "LookupError('gone')"


def test_a_pickle_is_loaded_only_for_a_task_that_opted_in() -> None:
    assert isinstance(travelled(Trap(), pickles=True, unpickles=False), Trap)
    assert not LOADED


@pytest.mark.parametrize("error", [Unavailable("there"), KeyboardInterrupt()], ids=type)
def test_errors_that_would_pass_for_local_ones_are_not_mixed_in(error) -> None:
    failed = travelled(error, pickles=False)
    assert (type(failed), type(failed.exception)) == (CallFailed, type(error))


def test_call_failed_can_be_pickled() -> None:
    assert str(pickle.loads(pickle.dumps(CallFailed("a", "FAILED", "r")))) == "a is FAILED: r"


def test_the_bar_of_a_map_counts_finished_and_failed_calls() -> None:
    bar = CallProgress("r-1", total=8)
    bar.update(2, failed=1)
    assert bar._text(3) == "r-1  [#####---------------]  2/8 calls  1 failed  3 s"
