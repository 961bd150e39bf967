"""Source is parsed even if other code parses during a garbage collection."""

from __future__ import annotations

import ast
import gc

from titan.common import syntax_trees


def test_a_parse_survives_another_in_its_midst():
    gc.callbacks.append(other := lambda *_: ast.parse("1"))
    try:
        assert len(syntax_trees.parse("a = [1]\n" * 20_000).body) == 20_000
    finally:
        gc.callbacks.remove(other)
    assert gc.isenabled()
