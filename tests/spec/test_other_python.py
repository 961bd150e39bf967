"""No reader loads bytecode that another version of Python has pickled."""

import pickle

import numpy as np
import pytest

from titan.calls import pickles
from titan.calls.exceptions import dump_error
from titan.calls.values import PICKLED
from titan.errors import UserError
from titan.sdk.call_failed import call_failed


def from_other_python(dump, value, **options):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(pickles, "PYTHON", "cpython 3.99")
        return dump(value, **options)


@pytest.mark.parametrize("buffer", [bytes, bytearray])
@pytest.mark.parametrize("size", [1, 100_000])
@pytest.mark.parametrize("code", [lambda: 7, type("Local", (), {})()], ids=["function", "class"])
def test_only_the_same_version_loads_a_result_with_code(code, size, buffer):
    value = (code, np.arange(size))
    with pytest.raises(UserError, match=r"3\.99"):
        pickles.load_result(buffer(from_other_python(pickles.dump_result, value, with_code=True)))
    own = buffer(pickles.dump_result(value, with_code=True))
    for loaded in pickles.load_result(own), pickle.loads(own[len(PICKLED) :]):
        assert type(loaded[0]) is type(code)
        assert np.array_equal(loaded[1], value[1])


def test_a_result_without_code_is_the_same_for_every_version():
    value = [range(3), from_other_python, UserError, type(None)]
    data = from_other_python(pickles.dump_result, value, with_code=True)
    assert data == pickles.dump_result(value, with_code=True)
    assert pickles.load_result(data) == value


def test_a_step_record_with_code_is_refused():
    with pytest.raises(UserError, match=r"3\.99"):
        pickles.load_result(from_other_python(pickles.dump_record, lambda: 7))


def test_an_exception_with_code_arrives_as_its_base_class():
    class Local(ValueError):
        def __str__(self):
            return f"code {self.args[0]}"

    raised = from_other_python(dump_error, Local(3), traceback="", pickles=True, with_code=True)
    error = call_failed("job", "FAILED", "", "run", raised=raised, unpickles=True).exception
    assert (type(error), str(error)) == (ValueError, "code 3")


def test_a_missing_module_names_the_options_that_provide_it():
    error = ModuleNotFoundError("No module named 'numpy'")
    raised = dump_error(error, traceback="", pickles=True, with_code=True)
    reason = f"ModuleNotFoundError: {error}"
    failed = call_failed("job", "FAILED", reason, "run", raised=raised, unpickles=True)
    for shown in failed, failed.exception:
        (note,) = shown.__notes__
        assert "requirements=" in note
        assert "python=" in note
