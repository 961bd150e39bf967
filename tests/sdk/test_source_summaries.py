"""In editions 1 and 2, what was learned from a source file serves later programs while it is unchanged."""

from __future__ import annotations

from pathlib import Path

import pytest

from titan.compat.calls import sources, summaries


def test_a_file_is_parsed_again_only_if_it_or_its_summary_changed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    file = tmp_path / "settings.py"

    def start(rate: int) -> tuple[object, bool]:
        file.write_text(f"RATE = {rate}\n{'#' * 30_000}")
        tree = summaries.SourceTree(str(file))
        found = sources.literals(tree)["RATE",]
        summaries.store()
        return found, "body" in vars(tree)

    assert [start(rate) for rate in (1, 1, 2, 2)] == [(1, True), (1, False), (2, True), (2, False)]
    for stored in (tmp_path / "cache").glob("titan/*/*"):
        stored.write_bytes(stored.read_bytes().replace(b"RATE", b"GATE"))
    assert start(2) == (2, True)
