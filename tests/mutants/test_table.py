"""Every row of the table still applies, and only a test that fails because of a fault catches it."""

import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.mutants.table import CHECKOUT, Fault, read_faults
from tests.mutants.trials import Trials, Verdict, replaced

FAULTS = read_faults()
GUARD = "def allows():\n    return 0\n\ndef other():\n    return 0\n"
OPENED = Fault(
    name="opened",
    topic="",
    promise="The guard allows nothing.",
    file="guard.py",
    function="allows",
    old="0",
    new="1",
    tests=("test_guard.py::test_refuses",),
)
TESTS = """
import pytest
from guard import allows

@pytest.fixture
def closed(): assert not allows()

def test_refuses(): assert not allows()
def test_refuses_nothing(): pass
def test_fixture(closed): pass
def test_name(): allows() and unknown
def test_broken(): assert False

@pytest.mark.skipif(allows(), reason="open")
def test_skips(): pass
"""


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.name)
def test_a_row_changes_one_line_and_names_tests_that_exist(fault):
    assert [one.name for one in FAULTS].count(fault.name) == 1
    source = (CHECKOUT / fault.file).read_text()
    assert fault.applied_to(source) != source
    for test in fault.tests:
        file, *names = test.partition("[")[0].split("::")
        text = (CHECKOUT / file).read_text()
        assert not names or f"def {names[-1]}(" in text, test


@pytest.fixture
def trials(tmp_path, monkeypatch):
    (tmp_path / "guard.py").write_text(GUARD)
    (tmp_path / "test_guard.py").write_text(TESTS)
    monkeypatch.setenv("PYTHONPATH", str(CHECKOUT))
    return Trials(tmp_path, python=Path(sys.executable))


@pytest.mark.parametrize(
    "change",
    [{"function": ""}, {"old": "2"}, {"new": "0"}, {"new": "("}, {"new": "1\n"}, {"file": "no.py"}],
)
def test_a_row_that_does_not_fit_is_stale(trials, change):
    assert trials.judge(replace(OPENED, **change))[0] == Verdict.STALE


@pytest.mark.slow
def test_a_catch_needs_a_test_that_is_collected_and_passes_without_the_fault(trials, tmp_path):
    assert trials.judge(OPENED)[0] == Verdict.CAUGHT
    assert (tmp_path / "guard.py").read_text() == GUARD
    assert trials.judge(replace(OPENED, old="allows", new="gone"))[0] == Verdict.INCONCLUSIVE
    broken = replace(OPENED, tests=("test_guard.py::test_broken",))
    assert trials.judge(broken)[0] == Verdict.BAD_BASELINE


@pytest.mark.slow
def test_a_skip_or_an_error_is_no_catch_and_each_named_test_must_fail(trials, tmp_path):
    with replaced(tmp_path / "guard.py", OPENED.applied_to(GUARD)):
        session = trials.run(["test_guard.py"])

    def verdict(*names):
        return session.verdict([f"test_guard.py::test_{name}" for name in names])

    assert verdict("refuses") == Verdict.CAUGHT
    assert verdict("refuses", "refuses_nothing") == Verdict.SURVIVED
    assert set(map(verdict, ("fixture", "name", "skips", "refuse"))) == {Verdict.INCONCLUSIVE}
    assert not session._replace(exit_code=0).has_passed(["test_guard.py::test_skips"])
