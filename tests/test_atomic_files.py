"""Atomic file replacement: all or nothing, and what is synced in which order."""

import errno
import os
import stat

import pytest

from titan.common.atomic_files import make_folder_durably, move_durably, replace_file, replacing


@pytest.mark.parametrize("concurrent", [False, True])
def test_a_failure_leaves_the_old_file_and_nothing_else(tmp_path, concurrent):
    path = tmp_path / "file"
    replace_file(path, b"old", durable=False)

    def fail():
        with replacing(path, durable=True, concurrent=concurrent) as file:
            file.write(b"new")
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        fail()
    assert {one: one.read_bytes() for one in tmp_path.iterdir()} == {path: b"old"}


def test_what_a_killed_writer_left_is_removed_and_does_not_lend_its_mode(tmp_path):
    path = tmp_path / "file"
    (tmp_path / "file.part").write_bytes(b"longer than the new content")
    replace_file(path, b"new", durable=False, mode=0o600)
    assert {one: one.read_bytes() for one in tmp_path.iterdir()} == {path: b"new"}
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


def test_of_concurrent_writers_the_last_to_finish_wins_even_with_the_longest_name(tmp_path):
    path = tmp_path / ("n" * 255)
    with replacing(path, durable=False, concurrent=True) as file:
        file.write(b"last")
        replace_file(path, b"first", durable=False, concurrent=True)
    assert path.read_bytes() == b"last"


def test_content_is_synced_before_the_rename_and_the_folder_after_it(tmp_path, monkeypatch):
    folder = tmp_path / "a" / "b"
    path, synced = folder / "file", []

    def fsync(fd):
        synced.append((os.fstat(fd).st_ino, path.read_bytes() if path.exists() else None))

    monkeypatch.setattr(os, "fsync", fsync)
    make_folder_durably(folder)
    assert synced == [(tmp_path.stat().st_ino, None), (folder.parent.stat().st_ino, None)]
    synced.clear()
    replace_file(path, b"1", durable=False)
    replace_file(path, b"2", durable=True)
    assert synced == [(path.stat().st_ino, b"1"), (folder.stat().st_ino, b"2")]
    synced.clear()
    (folder / "other").write_bytes(b"3")
    move_durably(folder / "other", path)
    assert synced == [(path.stat().st_ino, b"2"), (folder.stat().st_ino, b"3")]


def test_a_mount_that_cannot_sync_folders_works_but_a_failing_disk_is_reported(
    tmp_path, monkeypatch
):
    errors = [errno.EINVAL, errno.EIO]

    def fsync(fd):
        if stat.S_ISDIR(os.fstat(fd).st_mode):
            raise OSError(errors.pop(0), "")

    monkeypatch.setattr(os, "fsync", fsync)
    replace_file(tmp_path / "file", b"1", durable=True)
    with pytest.raises(OSError, match=f"Errno {errno.EIO}"):
        replace_file(tmp_path / "file", b"2", durable=True)
