"""A project is packed as git sees it, and modification times keep their order."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from titan.errors import InvalidSpec
from titan.files import fileset
from titan.files.file_metadata import Link, not_after
from titan.project.bundle import bundle_project


def git(folder: Path, *words: str) -> None:
    subprocess.run(["git", "-C", folder, *words], check=True, capture_output=True)


def repository(folder: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    git(folder, "init")
    git(folder, "add", "-f", ".")
    return folder


def names(folder: Path) -> set[str]:
    with bundle_project(folder) as bundle:
        return {name for name in bundle.names if not name.endswith("ignore")}


def test_only_titanignore_excludes_a_tracked_file(tmp_path: Path) -> None:
    files = dict.fromkeys(("app/é.csv", "app/data/b", "app/big.csv", "app/gone.csv"), "")
    repository(tmp_path, {**files, ".gitignore": "*.csv\ndata/", ".titanignore": "big.csv"})
    (tmp_path / "app/gone.csv").unlink()
    (tmp_path / "app/data/untracked").touch()
    assert names(tmp_path) == {"app/é.csv", "app/data/b"}
    assert names(tmp_path / "app") == {"é.csv", "data/b"}


def test_a_submodule_is_packed_or_refused_by_name(tmp_path: Path) -> None:
    repository(tmp_path, {".gitignore": "*.csv"})
    git(tmp_path, "update-index", "--add", "--cacheinfo", f"160000,{'1' * 40},vendor/lib")
    (tmp_path / "vendor/lib").mkdir(parents=True)
    with pytest.raises(InvalidSpec, match="not initialized: vendor/lib"):
        names(tmp_path)
    (tmp_path / ".titanignore").write_text("vendor/lib")
    assert names(tmp_path) == set()
    (tmp_path / ".titanignore").unlink()
    repository(tmp_path / "vendor/lib", {"a.csv": ""})
    assert names(tmp_path) == {"vendor/lib/a.csv"}


def test_an_lfs_pointer_is_refused_by_name(tmp_path: Path) -> None:
    pointer = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'0' * 64}\nsize 9\n"
    (tmp_path / "model.bin").write_text(pointer)
    assert names(tmp_path) == {"model.bin"}
    (tmp_path / ".gitattributes").write_text("*.bin filter=lfs -text")
    with pytest.raises(InvalidSpec, match=r"downloaded: model\.bin"):
        names(tmp_path)


def test_touching_a_file_changes_the_times_and_not_the_digest(tmp_path: Path) -> None:
    (tmp_path / "a").touch()
    with bundle_project(tmp_path) as before:
        os.utime(tmp_path / "a", (5, 5))
        with bundle_project(tmp_path) as after:
            assert after.digest == before.digest
            assert after.times != before.times


def test_times_from_a_fast_clock_move_into_the_past_in_order() -> None:
    now = 10**18
    got = not_after({"old": 5, "a": now - 1, "b": now + 1, "c": now + 1, "d": 2 * now}, now_ns=now)
    assert 5 == got["old"] < got["a"] < got["b"] == got["c"] < got["d"] < now


def test_links_between_directories_do_not_multiply_an_artifact(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fileset, "ARTIFACT_LINK_COPIES_MAX", 50)
    for level in range(30):
        (tmp_path / f"m/{level}").mkdir(parents=True)
        for name in "ab":
            (tmp_path / f"m/{level}/{name}").symlink_to(f"../{(level + 1) % 30}")
    found = {one.path: one.link for one in fileset.find(tmp_path, ["m"], keeps_links=True)}
    assert len(found) == 91
    assert found["m/0/a"] == Link("m/1", has_copy=False)
