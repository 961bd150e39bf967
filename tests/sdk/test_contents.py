"""The checks of a call's arguments see all that is serialized, however deep or far back it is."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from titan.sdk import fingerprint, pipeline, task


@dataclass
class Box:
    inside: Any


def take(value: Any) -> None:
    pass


def buried(value: object) -> object:
    return [*range(200), [[[[{"deep": value}]]]]]


@pytest.mark.parametrize("serializer", ["", "pickle", "cloudpickle"])
@pytest.mark.parametrize("kind", [str, Path])
def test_the_files_at_an_absolute_path_count_in_the_key(serializer, kind, tmp_path):
    cached = task(serializer=serializer, cache="1h")(take)
    with pipeline("graph") as graph:
        for name in ("a.csv", "b.txt", "c.csv"):
            (tmp_path / name).touch()
            cached(buried(Box(kind(tmp_path / "*.csv"))))
    first, same, changed = (spec.call.key for spec in graph.specs())
    assert first == same != changed


def test_a_path_counts_alike_however_it_was_joined():
    paths = (
        Path("/data") / "day" / "a.csv",
        Path("/data/day/a.csv"),
        Path("/other", "/data//day/a.csv"),
    )
    assert len(set(map(fingerprint.of_content, paths))) == 1
