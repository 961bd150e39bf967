"""The filters that lists share mean the same in the verb, the command and the route."""

from __future__ import annotations

import asyncio
import functools
import json
import shlex
from typing import get_origin

import pytest

from tests.front_ends.examples import LISTED, RUNS
from tests.front_ends.test_arguments import client_commands, key_of, serve
from titan.api.operations.signatures import declaration_of, operations_of
from titan.master.http.routes import ENDPOINTS
from titan.sdk import AsyncClient
from titan.sdk.nouns import all_nouns

pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")

# For each filter, a value that no row of the recorder has: in Python, and over HTTP.
NOTHING = {
    "since": ("2100-01-01", 4_102_444_800_000),
    "until": ("2000-01-01", 946_684_800_000),
    "search": ("none-such", "none-such"),
    "pipeline": ("none-such", "none-such"),
    "tags": (["none-such"], ["none-such"]),
}
LISTS = {
    f"{noun.replace('.', ' ')} {name}": declaration_of(verb)
    for noun, kind in all_nouns().items()
    for name, verb in operations_of(kind).items()
    if get_origin(declaration_of(verb).result) is list
    and any(argument.name == "limit" for argument in declaration_of(verb).arguments)
}
# The recorder has none of these, or no fleet.
EMPTY = {
    "agents list", "artifacts list", "budgets list", "channels list", "channels messages",
    "locks list", "notes list", "objects list", "tables list", "tokens list",
    "volumes list", "volumes snapshots",
}  # fmt: skip


def by_verb(recorder, path, **filters):
    declared = LISTS[path]

    async def call():
        async with AsyncClient() as client:
            noun = declared.noun(client._session, client=client)
            return await declared.function(noun, *shlex.split(LISTED.get(path, "")), **filters)

    outcome = recorder.outcome_of(lambda: asyncio.run(call()))
    assert outcome.error == ""
    return len(outcome.shown[""][0])


def by_command(recorder, path, **filters):
    words = [*shlex.split(LISTED.get(path, "")), "--json"]
    for name, value in filters.items():
        words += [f"--{name.removesuffix('s')}", value[0] if name == "tags" else str(value)]
    command = dict(client_commands())[path]
    outcome = recorder.outcome_of(
        functools.partial(command.main, words, "titan", standalone_mode=False)
    )
    assert outcome.error == ""
    return len(json.loads(outcome.shown[""][1]))


def by_route(recorder, path, **filters):
    operation = LISTS[path].operation
    endpoint = next(endpoint for endpoint in ENDPOINTS if key_of(endpoint) == operation.route)
    given = {"{run}": RUNS[0], "{name}": "web"}
    given = {name: value for name, value in given.items() if name in operation.route}
    for name, value in filters.items():
        usual = f"{name}_ms" if name in ("since", "until") else name
        given[f"?{operation.fields.get(name, usual)}"] = value
    outcome = recorder.outcome_of(lambda: serve(endpoint, given, recorder, asyncio))
    assert outcome.error == ""
    return len(outcome.shown[""][0].items)


@pytest.mark.parametrize("path", sorted(LISTS.keys() - EMPTY))
def test_each_filter_narrows_the_list_in_each_front_end(recorder, path, monkeypatch):
    monkeypatch.setattr(AsyncClient, "get_fleet", lambda _: asyncio.sleep(0))
    names = NOTHING.keys() & {argument.name for argument in LISTS[path].arguments}
    front_ends = [by_verb, by_command, *[by_route] * bool(LISTS[path].operation.route)]
    assert len({count(recorder, path) for count in front_ends} - {0}) == 1
    for count in front_ends:
        assert count(recorder, path, limit=1) == 1
        for name in names:
            assert count(recorder, path, **{name: NOTHING[name][count is by_route]}) == 0, (
                count,
                name,
            )
