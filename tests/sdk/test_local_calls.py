"""What tasks and futures do without a cluster."""

import inspect
import subprocess
import sys

import pytest

from titan.common.shared_memory import warn_if_shared
from titan.sdk import task
from titan.sdk.futures.future import ListFuture, TaskFuture


@pytest.mark.parametrize(
    ("options", "is_in_job", "warnings"),
    [
        ({"env": {"MODE": "prod"}}, False, 1),
        ({"env": {"MODE": "dev"}}, True, 0),
        ({"retries": 3}, False, 1),
        ({"cache": "1d"}, False, 1),
        ({"retries": 2}, True, 1),
        ({"retries": 0}, True, 0),
    ],
)
def test_a_direct_call_warns_once_of_what_it_misses(
    options, is_in_job, warnings, monkeypatch, caplog
):
    monkeypatch.setenv("MODE", "dev")
    if is_in_job:
        monkeypatch.setenv("TITAN_ATTEMPT_NUMBER", "1")
    direct = task(**options)(lambda: 1)
    direct.__qualname__ = repr(options)  # the same text is logged only once
    assert [direct(), direct()] == [1, 1]
    assert len(caplog.records) == warnings


def test_text_beside_another_iterable_is_not_mapped_by_character():
    with pytest.raises(TypeError):
        task(lambda name, suffix: name + suffix).map(["a", "b", "c"], ".gz")


def test_maps_add_up_to_a_list_of_their_futures():
    items = [TaskFuture(), TaskFuture()]
    maps = [ListFuture(task(abs), [one]) for one in items]
    assert sum(maps, []) == maps[0] + maps[1] == items  # noqa: RUF017


@pytest.mark.parametrize(
    ("setup", "times"),
    [
        ("", 1),
        ("logging.basicConfig()", 1),
        ("logging.basicConfig(level=logging.ERROR)", 1),
        ("logging.basicConfig(filename=os.devnull)", 1),
        (
            "logging.getLogger('titan.common.shared_memory'); logging.config.dictConfig({'version': 1})",
            1,
        ),
        ("logging.getLogger('titan').setLevel(logging.ERROR)", 0),
    ],
)
def test_shared_initargs_are_named_on_stderr_unless_titan_s_log_is_silenced(setup, times):
    code = (
        "import logging.config, multiprocessing, numpy, os\n"
        "from titan.integrations.futures import TitanExecutor\n"
        f"{setup}\n"
        "shared = numpy.frombuffer(multiprocessing.RawArray('d', 4))\n"
        "TitanExecutor(initializer=print, initargs=[shared])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert len(done.stderr.splitlines()) == times


def test_a_class_that_is_named_like_a_tensor_is_no_array(caplog):
    warn_if_shared([inspect.Parameter("x", inspect.Parameter.KEYWORD_ONLY)], name="f")
    assert not caplog.records
