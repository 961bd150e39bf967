"""Workspaces: private, clean at the start, and reused only when nothing of a job is left in them."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from pathlib import Path
from typing import cast

import pytest

from titan.exec.blobs.cache import FileCache
from titan.exec.blobs.download import BlobSource
from titan.exec.workspaces.bundles import BundleCache
from titan.exec.workspaces.fingerprint import MappingProbe
from titan.exec.workspaces.pool import WorkspacePool
from titan.exec.workspaces.workspace import Workspace, take_large_output
from titan.limits import MIB, OUTPUT_BLOB_BYTES_MAX, OUTPUT_BYTES_MAX


@pytest.fixture
def pool(tmp_path: Path) -> WorkspacePool:
    return a_pool(tmp_path)


def a_pool(root: Path) -> WorkspacePool:
    bundles = BundleCache(root / "bundles", source=cast(BlobSource, None), bytes_max=MIB)
    files = FileCache(root / "blobs", source=cast(BlobSource, None), bytes_max=MIB)
    return WorkspacePool(root / "work", bundles=bundles, files=files)


async def test_an_untouched_workspace_serves_again_without_its_output(pool: WorkspacePool) -> None:
    first = pool.take()
    assert pool.take() is not first
    first.output.write_bytes(b"42")
    assert first.read_output() == (b"42", "")
    pool.give_back(first)
    assert pool.take() is first
    assert first.read_output() == (b"", "")


def replace_by_link(workspace: Workspace) -> None:
    workspace.cwd.rmdir()
    workspace.cwd.symlink_to("/")


TRACES: dict[str, Callable[[Workspace], object]] = {
    "a file": lambda w: (w.cwd / "f").touch(),
    "a temporary file": lambda w: (w.tmp / "f").touch(),
    "a file beside": lambda w: (w.root / "f").touch(),
    "its folder removed": lambda w: w.cwd.rmdir(),
    "its folder opened to all": lambda w: w.cwd.chmod(0o777),
    "its folder replaced by a link": replace_by_link,
    "a folder as output": lambda w: w.output.mkdir(),
}


@pytest.mark.parametrize("trace", TRACES)
async def test_a_workspace_with_traces_of_a_job_is_removed(pool: WorkspacePool, trace: str) -> None:
    workspace = pool.take()
    TRACES[trace](workspace)
    pool.give_back(workspace)
    await pool.close()
    assert not workspace.root.exists()
    assert pool.take().root != workspace.root


def test_whether_writes_through_mappings_show_is_found_out_by_trying(tmp_path: Path) -> None:
    probe = MappingProbe(tmp_path / "probe")
    assert probe.is_noted()  # as ext4, xfs, btrfs and today's tmpfs do
    assert not (tmp_path / "probe").exists()
    assert not MappingProbe(tmp_path / "nowhere" / "probe").is_noted()


def test_what_a_killed_worker_left_is_removed_at_the_start(tmp_path: Path) -> None:
    left = a_pool(tmp_path).take()
    (left.cwd / "locked").mkdir()
    (left.cwd / "locked" / "f").touch()
    (left.cwd / "locked").chmod(0o500)
    a_pool(tmp_path)
    assert not left.root.exists()


def test_a_large_output_is_copied_and_never_through_a_link(tmp_path: Path) -> None:
    workspace = a_pool(tmp_path).take()
    workspace.output.write_bytes(b"x" * OUTPUT_BYTES_MAX)
    assert not workspace.has_large_output()
    workspace.output.write_bytes(b"x" * (OUTPUT_BYTES_MAX + 1))
    assert workspace.has_large_output()
    assert workspace.read_output() == (b"", "")
    take_large_output(workspace.output, tmp_path / "copy")
    assert (tmp_path / "copy").read_bytes() == workspace.output.read_bytes()
    (tmp_path / "secret").write_bytes(b"s" * (OUTPUT_BYTES_MAX + 1))
    workspace.output.unlink()
    workspace.output.symlink_to(tmp_path / "secret")
    assert not workspace.has_large_output()
    with pytest.raises(OSError, match="not a regular file"):
        take_large_output(workspace.output, tmp_path / "leak")
    assert not (tmp_path / "leak").exists()


def test_output_that_cannot_be_taken_is_explained(tmp_path: Path) -> None:
    workspace = a_pool(tmp_path).take()
    workspace.output.write_bytes(b"x")
    os.truncate(workspace.output, OUTPUT_BLOB_BYTES_MAX + 1)
    assert not workspace.has_large_output()
    assert "larger than" in workspace.read_output()[1]
    workspace.output.unlink()
    workspace.output.symlink_to("/etc/passwd")
    assert "cannot be read" in workspace.read_output()[1]
    workspace.output.unlink()
    os.mkfifo(workspace.output)
    assert "not a file" in workspace.read_output()[1]
    workspace.output.unlink()
    workspace.output.mkdir()
    assert "cannot be read" in workspace.read_output()[1]


@pytest.mark.parametrize(
    ("written", "read"),
    [
        (b"\xef\xbb\xbf{}", b"{}"),
        (b"\xef\xbb\xbf\n[1]", b"\n[1]"),
        (b"\xef\xbb\xbfa;b", b"\xef\xbb\xbfa;b"),
    ],
)
def test_json_that_begins_with_a_byte_order_mark_is_json(
    tmp_path: Path, written: bytes, read: bytes
) -> None:
    workspace = a_pool(tmp_path).take()
    workspace.output.write_bytes(written)
    assert workspace.read_output() == (read, "")


async def test_several_workspaces_may_be_the_first_to_ask_about_mappings(tmp_path: Path) -> None:
    """They share one file for finding out: it must not be cut or removed under another."""
    probe = MappingProbe(tmp_path / "probe")
    answers = await asyncio.gather(*(asyncio.to_thread(probe.is_noted) for _ in range(8)))
    assert len(set(answers)) == 1
    assert MappingProbe(tmp_path / "alone").is_noted() == answers[0]
