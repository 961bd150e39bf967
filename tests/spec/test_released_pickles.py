"""Pickles and fingerprints name Titan's own classes, so those classes cannot move to other modules.

`released_pickles.json` is what this file prints when release 0.3.0 runs it as a script.
"""

from __future__ import annotations

import base64
import io
import json
import pickle
import sys
from pathlib import Path

import pytest

from titan.sched.explain_types import Remedy, Verdict, Why
from titan.sdk import fingerprint, task
from titan.spec.call_annotations import Unknown
from titan.spec.call_values import CannotTravel, Large, Ref

if __name__ == "__main__":
    from titan.spec import call_errors as exceptions  # released name
    from titan.spec import call_pickles as pickles  # released name
else:
    from titan.calls import exceptions, pickles

RECORDED = Path(__file__).with_name("released_pickles.json")
WHY = Why(
    run="r",
    job="j",
    state="ready",
    code="slots",
    text="",
    change=Remedy(kind="worker"),
    workers=(Verdict("w", "slots", "slots", ""),),
)


def double(x: int) -> OnlyForTypeCheckers:  # noqa: F821
    return 2 * x


double.__module__ = "user_code"


@pytest.fixture(autouse=True)
def user_code(monkeypatch):
    monkeypatch.setitem(sys.modules, "user_code", sys.modules[__name__])


def written():
    """What the running release writes."""
    used = task(retries=2)(double)
    assert used.typed_result(b"4") == 4  # the task now holds its return annotation
    error = CannotTravel(object(), "x")
    return {
        "task": pickles.dump_result(used),
        "why": pickles.dump_result(WHY),
        "arguments": bytes(pickles.serialize([Ref(0), Large(0)], "x")),
        "error": exceptions.dump_error(error, traceback="", pickles=True, with_code=False),
        "fingerprint": fingerprint.of_content([Ref(0), Large(1)]),
    }


@pytest.fixture
def released():
    return {name: base64.b64decode(one) for name, one in json.loads(RECORDED.read_text()).items()}


def own_names(data):
    """The classes and functions of Titan that a pickle refers to."""
    found = set()

    class Noting(pickle.Unpickler):
        def find_class(self, module, name):
            if module.startswith("titan"):
                found.add((module, name))
            return super().find_class(module, name)

    Noting(io.BytesIO(data)).load()
    return found


def test_a_task_that_was_pickled_by_value_loads(released):
    loaded = pickles.load_result(released["task"])
    assert (loaded(3), loaded.task_options, vars(loaded)["_returns"]) == (
        6,
        {"retries": 2},
        Unknown,
    )


def test_a_pickled_answer_of_the_sdk_loads(released):
    assert pickles.load_result(released["why"]) == WHY


def test_pickled_arguments_find_their_inputs(released):
    large = bytes(pickles.serialize("large", "x"))
    assert pickles.loads(released["arguments"], ["input"], [large]) == ["input", "large"]


@pytest.mark.parametrize("unpickles", [True, False])
def test_a_stored_exception_keeps_its_class(released, unpickles):
    raised = exceptions.read_error(released["error"])
    assert type(exceptions.restore(raised, unpickles=unpickles, modules={})) is CannotTravel


def test_an_attempt_finds_the_calls_that_the_release_made(released):
    assert written()["fingerprint"] == released["fingerprint"]


def test_new_pickles_name_only_what_the_release_has(released):
    new = written()
    of_defaults = {("titan.spec.model", "Approvers")}  # new pickles leave defaults out
    for name in ("task", "why"):
        assert own_names(new[name][2:]) == own_names(released[name][2:]) - of_defaults != set()
    assert new["arguments"] == released["arguments"]
    error, old_error = (exceptions.read_error(one["error"]) for one in (new, released))
    assert error.classes == old_error.classes
    assert own_names(error.pickle) == own_names(old_error.pickle) != set()


if __name__ == "__main__":
    sys.modules["user_code"] = sys.modules[__name__]
    print(json.dumps({k: base64.b64encode(v).decode() for k, v in written().items()}, indent=1))  # noqa: T201
