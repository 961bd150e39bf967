"""The front ends answer as recorded. `RECORD_ANSWERS=1` records them anew; read the diff."""

import os
from pathlib import Path

import pytest

from tests.front_ends.answers import answers

pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")
RECORDED = Path(__file__).with_name("recorded")


def check(recorder, front_end):
    found, file = answers(recorder, front_end), RECORDED / f"{front_end}.txt"
    if os.environ.get("RECORD_ANSWERS"):
        file.write_text("".join(f"{use}\n    {text}\n" for use, text in sorted(found.items())))
    lines = file.read_text().split("\n")
    assert found == {use: text[4:] for use, text in zip(lines[::2], lines[1::2], strict=False)}


@pytest.mark.parametrize("front_end", ["commands", "routes", "verbs"])
def test_a_front_end_answers_as_recorded(front_end, recorder):
    check(recorder, front_end)


def test_the_tools_answer_as_recorded(recorder, extra):
    extra("mcp")
    check(recorder, "tools")
