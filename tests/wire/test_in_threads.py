"""Removing files without waiting for the disk."""

from __future__ import annotations

import os
import threading
from pathlib import Path

import pytest

from titan.limits import LARGE_FILE_BYTES
from titan.wire.in_threads import remove_file


@pytest.mark.parametrize("size", [1, LARGE_FILE_BYTES])
def test_a_file_is_gone_at_once_and_no_descriptor_keeps_its_blocks(
    tmp_path: Path, size: int
) -> None:
    path = tmp_path / "file"
    path.touch()
    os.truncate(path, size)
    remove_file(path)
    assert not path.exists()
    remove_file(path)
    for thread in threading.enumerate():
        if thread.name == "titan-remove":
            thread.join()
    held = [os.path.realpath(one) for one in Path("/proc/self/fd").iterdir()]
    assert f"{path} (deleted)" not in held
