"""A value means what it seems to mean, or is refused: one string for several, and words of filters."""

import asyncio
import functools
import inspect
import re
import shlex
from operator import attrgetter

import pytest

from tests.front_ends.examples import RUNS
from tests.sdk.test_nouns import NOUNS
from titan.cli.main import cli
from titan.sdk import AsyncClient, TitanJob, task
from titan.sdk.graph.task import TaskOptions

pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")

SEVERAL = re.compile(r"(Sequence|Iterable|Collection|list)\[str\](?!\])")
REQUIRED = {"run": RUNS[0], "value": "a long value", "path": "web.yaml", "issuer": "https://x.invalid",
            "role": "worker"}  # fmt: skip
ITEMS = {"may": "submit:etl", "only": "web", "urgent": "failed", "jobs": "live"}
NOT_SENT = {"submit_only", "runs.submit_only", "get_attention"}  # these branch on `str` themselves


def on_client(recorder, path, /, **given):
    async def call():
        async with AsyncClient("x:7") as client:
            return await attrgetter(path)(client)(**given)

    return recorder.outcome_of(lambda: asyncio.run(call()))


def titan(recorder, line):
    return recorder.outcome_of(
        functools.partial(cli.main, shlex.split(line), standalone_mode=False)
    )


def test_one_string_is_one_item_in_every_method(recorder):
    client, wrong = AsyncClient("x:7"), []
    paths = [name for name, _ in inspect.getmembers(AsyncClient, inspect.iscoroutinefunction)]
    paths += [f"{noun}.{verb}" for noun in NOUNS for verb in NOUNS[noun]]
    for path in (one for one in paths if one[0] != "_" and one not in NOT_SENT):
        parameters = inspect.signature(attrgetter(path)(client)).parameters
        required = {
            name: REQUIRED.get(name, "x")
            for name, one in parameters.items()
            if one.default is one.empty and one.kind is not one.VAR_KEYWORD
        }
        for name in (k for k, one in parameters.items() if SEVERAL.search(str(one.annotation))):
            item = ITEMS.get(name, "abc")
            alone, listed, again = (
                (one.sent | one.queried)
                for value in (item, [item], [item])
                for one in [on_client(recorder, path, **required | {name: value})]
            )
            assert listed, (path, name)
            if alone.keys() != listed.keys() or any(
                alone[key] != listed[key] == again[key] for key in listed
            ):
                wrong.append(f"{path}: {name}")
    assert wrong == []


class Counter:
    def add(self): ...


def test_one_string_is_one_item_in_every_option_of_a_job_or_task():
    def several(annotations):  # a lone string in `requirements` is a file
        return {k for k, one in annotations.items() if SEVERAL.search(str(one))} - {"requirements"}

    for name in several(TitanJob.__init__.__annotations__):
        more = {"type": "service", "port": 80} if name == "watch" else {}
        alone, listed = (
            TitanJob("a", command="x", **more, **{name: one}).to_spec() for one in ("abc", ["abc"])
        )
        assert alone == listed, name
    for name in several(TaskOptions.__annotations__) - {"state"}:
        alone, listed = (task(**{name: one})(titan) for one in ("abc", ["abc"]))
        assert alone._template == listed._template, name
    for state in ("abc", ["abc"]):  # Only a class has it.
        assert task(key="k", state=state)(Counter).bind().add._object.state == ("abc",)


def test_a_delay_without_a_unit_is_in_seconds():
    for delay in ("2s", 2, "2"):
        assert TitanJob("a", command="x", delay=delay).to_spec().delay_ms == 2000


FILTERS = [
    ("runs list --state", "failed"),
    ("runs list --origin", "manual"),
    (f"jobs list {RUNS[0]} --state", "running"),
    (f"jobs list {RUNS[0]} --item x --state", "running"),
    ("audit --kind", "run"),
    ("audit --action", "run.submit"),
    ("schedules list --state", "active"),
    ("triggers list --state", "active"),
    ("tables list --state", "fresh"),
    ("agents list --state", "pending"),
    ("volumes list --state", "available"),
]


@pytest.mark.parametrize(("line", "word"), FILTERS)
def test_a_filter_ignores_case_and_refuses_an_unknown_word(recorder, line, word):
    lower, upper = (titan(recorder, f"{line} {one}") for one in (word, word.upper()))
    assert (lower.error, upper.error, lower.shown) == ("", "", upper.shown)
    wrong = titan(recorder, f"{line} {word}x")
    assert wrong.error or wrong.shown[""][0]


def test_the_client_refuses_an_unknown_state(recorder):
    assert on_client(recorder, "runs.list", state="FAILD").error.startswith("UserError")
    assert on_client(recorder, "jobs.list", run=RUNS[0], state="x").error.startswith("UserError")


def test_an_empty_pipeline_is_not_the_whole_cluster(recorder):
    outcome = titan(recorder, "cluster retention set --pipeline '' --runs 1")
    assert outcome.error.startswith("UserError")
    assert not outcome.sent


def test_the_end_of_a_log_is_cut_at_lines():
    from titan.sdk.logs import last_lines

    async def pieces(text, size):
        for at in range(0, len(text), size):
            yield text[at : at + size]

    async def check():
        for text in (b"", b"a", b"a\n", b"a\nbb\n\nc", b"a\nbb\n\nc\n"):
            lines = text.splitlines(keepends=True)
            for count in range(6):
                end = b"".join(lines[max(0, len(lines) - count) :])
                for size in (1, 3, 99):
                    found = await last_lines(pieces(text, size), count)
                    assert found == (len(text) - len(end), end)

    asyncio.run(check())
