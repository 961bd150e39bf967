"""A seeded sample of the table of work that runs again. `python -m tests.replay` plays all of it."""

import ast
from collections import Counter
from pathlib import Path

import pytest

from tests.replay import model
from tests.replay.stage import OTHER_PYTHON, play
from tests.replay.table import ACTIONS, EVENTS, WHO, Cell, sample, table

SEED = 0


async def check(cells, folder):
    played = [one async for one in play(cells, folder)]
    assert sorted(one.cell for one in played) == sorted(cells)
    reports = [one.report() for one in played if one.violation]
    assert not reports, "\n".join(reports)


@pytest.mark.cluster
@pytest.mark.timeout(900)
async def test_a_sample_follows_the_rules(tmp_path):
    cells = [cell for cell in table(SEED)[0] if cell.event != "another_python"]
    await check(sample(cells, 60, seed=SEED), tmp_path)


if OTHER_PYTHON:  # `make test-oldest` names one.

    @pytest.mark.cluster
    @pytest.mark.timeout(900)
    async def test_a_sample_with_another_python_follows_the_rules(tmp_path):
        cells, _ = table(SEED, only="/another_python")
        await check(sample(cells, 24, seed=SEED), tmp_path)


def test_each_cell_is_in_the_table_or_left_out_for_a_reason():
    cells, left_out = table(SEED)
    pairs = len(ACTIONS) * (len(ACTIONS) + 1) // 2
    rows = sum(map(len, ACTIONS.values())) + pairs
    assert len(set(cells)) + left_out.total() == len(WHO) * rows * len(EVENTS)


def test_each_form_has_a_program_and_an_outcome():
    program = ast.parse((Path(__file__).parent / "project/program.py").read_text())
    functions = {node.name for node in program.body if isinstance(node, ast.FunctionDef)}
    for cell in table(SEED)[0]:
        assert {action.replace(":", "_") for action in cell.actions} <= functions
        assert model.allowed(cell)


@pytest.mark.parametrize(
    ("program", "state", "result", "effects", "kind"),
    [
        ("task/step:plain", "COMPLETED", [1], {"charged": 1}, ""),
        ("task/step:plain", "COMPLETED", [2], {"charged": 2}, "too often: charged"),
        ("task/step:plain", "COMPLETED", [2], {"charged": 1}, "wrong result"),
        ("task/step:plain", "DEAD", None, {"charged": 1}, "ended DEAD"),
        ("task/call:plain", "COMPLETED", [1], {"called": 1}, "too seldom: called"),
        ("service/object:add", "RUNNING", [1], {"added": 1}, "too seldom: added"),
        ("task/step:threads", "COMPLETED", [None], {}, "was not refused with step_needs_key"),
    ],
)
def test_the_model_names_the_kind_of_a_violation(program, state, result, effects, kind):
    who, action = program.split("/")
    seen = model.Outcome(state, result, Counter(effects, started=2, closed=1))
    assert model.violation(Cell(who, (action,), "retry:exit"), seen) == kind
