"""Which project the next round of a loop takes. `tests/frameworks` has the whole path with Django."""

import asyncio
from types import SimpleNamespace as Row

import pytest

from titan.api.code import GetCode
from titan.api.runs import ListRuns
from titan.fsm.runs.call_lookup import tokens_of
from titan.fsm.state.records import Author
from titan.sdk.futures.current_code import current_project

NOW_MS = 10**9


class Runs:
    """A cluster with the round `own` of Ann's loop, and one marked call."""

    def __init__(self, *, author="ann", token="", age_ms=0, files_expired=False):
        self.found = Row(id="new", created_ms=NOW_MS - age_ms, files_expired=files_expired)
        self.authors = {"own": Author("ann"), "new": Author(author, token)}
        self.searches = 0

    async def run(self, _run):
        return Row(owner="ann", created_ms=NOW_MS, resumed_ms=0)

    async def read(self, query, _answer):
        await asyncio.sleep(0)
        if isinstance(query, ListRuns):
            self.searches += 1
            return [self.found]
        if isinstance(query, GetCode):
            return Row(bundle=query.run)
        author = self.authors[query.run]
        return Row(author=author.name, tokens=tokens_of(None, Row(authors=(author,))))


@pytest.mark.parametrize(
    "other",
    [{"author": "joann"}, {"token": "narrow"}, {"age_ms": 3_600_000}, {"files_expired": True}],
)
async def test_a_round_takes_no_code_of_other_authors_or_of_older_calls(other):
    assert await current_project(Runs(**other), "shop", own="own") is None


async def test_many_rounds_share_one_search():
    runs = Runs()
    found = await asyncio.gather(*(current_project(runs, "shop", own="own") for _ in range(100)))
    assert (set(found), runs.searches) == ({"new"}, 1)
