"""`titan graph RUN --undo` takes back what this person did, not the newest change of somebody else."""

from __future__ import annotations

import pytest

from titan.api.mutations import RevisionView
from titan.cli.monitor.graph import own_newest
from titan.errors import UserError


def change(revision: int, by: str) -> RevisionView:
    return RevisionView(revision=revision, at_ms=1, by=by, note="", edits=["added x"])


def test_the_newest_change_of_ones_own_is_undone() -> None:
    known = [change(9, "job 'agent', attempt 1"), change(7, "ada"), change(5, "ada")]
    assert own_newest(known, who="ada") == known[1]
    assert own_newest([], who="ada") is None
    with pytest.raises(UserError, match="none of the changes is yours") as refused:
        own_newest(known, who="bob")
    assert "revision 9, is by job 'agent', attempt 1: added x" in str(refused.value)
    assert "--undo 9" in refused.value.hint
