"""Each test is in one tier, and CI forgets no tier."""

import re

import pytest

from tests.tiers import FOLDERS, TESTS, tier_of


@pytest.mark.parametrize(
    ("file", "fixtures", "marks", "tier"),
    [
        ("test_a.py", [], [], "quick"),
        ("new_folder/test_a.py", ["tmp_path"], [], "quick"),
        ("sdk/test_a.py", ["shared", "shared_processes"], [], "cluster"),
        ("sdk/test_a.py", ["single", "extra"], [], "extras"),
        ("fsm/test_a.py", [], ["slow"], "cluster"),
        ("smoke/test_a.py", ["reused"], ["cluster"], "quick"),
        ("exec/test_a.py", [], [], "cluster"),
        ("exec/core/test_a.py", [], [], "quick"),
        ("frameworks/test_a.py", ["single"], [], "extras"),
    ],
)
def test_the_tier_follows_from_the_folder_and_the_fixtures(file, fixtures, marks, tier):
    assert tier_of(TESTS / file, fixtures=fixtures, marks=marks) == tier


def test_ci_runs_every_tier_that_needs_no_server_and_no_idle_machine():
    targets = re.findall(r"(?m)^run_tests (\S+)", (TESTS.parent / ".ci/run").read_text())
    tiers = {target.partition("-")[2] or "quick" for target in targets}
    assert set(FOLDERS) - tiers == {"load", "integrations"}
