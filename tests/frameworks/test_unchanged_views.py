"""In editions 1 and 2, a view that reuses unchanged data equals one that is made anew."""

import random
from dataclasses import dataclass

import pytest

from titan.compat.agents.call_journal import Journal
from titan.compat.agents.object_changes import View
from titan.compat.agents.outside_state import OutsideState, view_of_code
from titan.compat.agents.unchanged import Reuse


@dataclass
class Chunk:
    text: object
    meta: dict


@dataclass(slots=True)
class SlottedChunk:
    text: object
    meta: dict


def index_of(size):
    kinds = [Chunk, SlottedChunk] * (size // 2)
    return {"best": [], "chunks": [kind("a", {"tags": {1}, "pages": [1]}) for kind in kinds]}


EDITS = [
    lambda index, chunk: None,
    lambda index, chunk: setattr(chunk, "text", random.random()),
    lambda index, chunk: setattr(chunk, "text", index["best"]),
    lambda index, chunk: setattr(chunk, "meta", dict(chunk.meta)),
    lambda index, chunk: chunk.meta["tags"].add(len(chunk.meta["tags"]) + 1),
    lambda index, chunk: chunk.meta["pages"].append(2),
    lambda index, chunk: chunk.meta.update({str(random.random()): chunk.meta.pop("more", 0)}),
    lambda index, chunk: chunk.meta.update(more=0),
    lambda index, chunk: index["best"].append(chunk.meta),
    lambda index, chunk: index["best"].clear(),
    lambda index, chunk: index["chunks"].reverse(),
]


@pytest.mark.parametrize("look", [View, view_of_code])
def test_reuse_changes_no_path_and_hides_no_change(look):
    index, reuse, chance = index_of(40), Reuse(), random.Random(0)
    quick, plain = look(index, reuse=reuse), look(index)
    for _ in range(150):
        chance.choice(EDITS)(index, chance.choice(index["chunks"]))
        next_quick, next_plain = look(index, reuse=reuse), look(index)
        assert list(next_quick.objects) == list(next_plain.objects)
        assert quick.changes(next_quick) == plain.changes(next_plain)
        quick, plain = next_quick, next_plain


def test_an_unchanged_index_is_not_visited_again():
    index, reuse, visited = index_of(1000), Reuse(), []
    View(index, reuse=reuse)
    View(index, reuse=reuse, special=visited.append)
    assert len(visited) < 50


def test_code_whose_module_is_no_string_is_viewed_too():
    class Compiled(type):  # like the metaclass of Cython's functions
        __module__ = property(lambda _: "compiled")

    held = [Compiled("Function", (), {}), pages := [1]]
    outside = OutsideState(inside=Journal(lambda: View(None)), packages=())
    before = view_of_code(held, special=outside.states_of_framework)
    pages.append(2)
    changes = before.changes(view_of_code(held, special=outside.states_of_framework))
    assert [owner for owner, _, _ in changes] == [pages]
