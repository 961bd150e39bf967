"""`help()` describes every option of the main entry points, and shows an example of each."""

import ast
import inspect
import re
import textwrap

import pytest

from titan import sdk
from titan.api.nouns.budgets import Budgets
from titan.api.nouns.pools import Pools
from titan.integrations.futures import TitanExecutor
from titan.sdk.graph.task import TaskOptions
from titan.sdk.nouns.pipelines import Pipelines
from titan.sdk.nouns.runs import Runs
from titan.sdk.open_runs.run import OpenRun
from titan.sdk.task.step_function import KeyedStep


def options_with_types(function):
    return set(re.findall(r"(?m)^- `(\w+)` \(.+?\): ", inspect.getdoc(function)))


def test_task_describes_exactly_its_options():
    assert options_with_types(sdk.task) == TaskOptions.__annotations__.keys()


def test_step_describes_exactly_its_options():
    assert options_with_types(sdk.step) == inspect.signature(KeyedStep).parameters.keys() - {"name"}


@pytest.mark.parametrize(
    "entry",
    [
        sdk.TitanJob,
        sdk.TitanClient,
        sdk.AsyncClient,
        OpenRun,
        TitanExecutor,
        Budgets.set,
        Pools.set,
        Runs.submit,
    ],
)
def test_every_option_is_described(entry):
    parameters = inspect.signature(entry).parameters.values()
    options = {option.name for option in parameters if option.default is not option.empty}
    described = set(re.findall(r"`(\w+)[`=]", inspect.getdoc(entry)))
    assert options - described == set()


@pytest.mark.parametrize("entry", [sdk.TitanClient, TitanExecutor])
def test_no_option_is_described_only_by_a_reference(entry):
    assert re.findall(r"(?m)^- (.+): as in `", inspect.getdoc(entry)) == []


@pytest.mark.parametrize(
    "entry",
    [
        sdk.task,
        sdk.Task.submit,
        sdk.Task.map,
        sdk.step,
        sdk.current,
        sdk.pipeline,
        sdk.TitanJob,
        sdk.TitanClient,
        sdk.AsyncClient,
        TitanExecutor,
        Runs.submit,
        Runs.submit_yaml,
        Pipelines.run,
    ],
)
def test_an_example_follows_the_summary(entry):
    example = re.match(r".+\n\n((?:    .+\n+)+)", inspect.getdoc(entry))
    assert example
    assert ast.parse(textwrap.dedent(example[1])).body
