"""A backup in a folder, and the blobs restored from it, survive a power failure."""

import hashlib
import os
from unittest import mock

import pytest

from titan.cli.operate import backup
from titan.errors import Unavailable
from titan.master.backups import restoring
from titan.master.backups.place import BackupPlace


def test_every_file_and_folder_of_a_backup_and_its_restored_blobs_is_synced(tmp_path, monkeypatch):
    root, source, synced = tmp_path / "root", tmp_path / "source", set()
    root.mkdir()
    source.write_bytes(b"copied")
    copied, streamed = (hashlib.sha256(data).hexdigest() for data in (b"copied", b"streamed"))
    monkeypatch.setattr(os, "fsync", lambda fd: synced.add(os.fstat(fd).st_ino))
    place = BackupPlace(str(root / "backups"))
    place.claim("cluster")
    place.add_file(copied, source)
    place.add_stream(streamed, [b"stream", b"ed"])
    place.add("2026-01-01T000000Z-1", source, [copied, streamed])
    assert restoring._brought(place.get_file, streamed, root / "blobs")
    assert [(root / "backups" / one).stat().st_mode & 7 for one in ("states", "files")] == [0, 0]
    assert place.files() == {copied: 6, streamed: 8}
    assert [one for one in (root, *root.rglob("*")) if one.stat().st_ino not in synced] == []


async def test_a_file_that_cannot_be_fetched_fails_the_backup_with_its_own_error(tmp_path):
    client = mock.Mock()
    client._session.blobs.get = mock.AsyncMock(side_effect=Unavailable("the bucket refuses"))
    with pytest.raises(Unavailable):
        await backup._copy(client, BackupPlace(str(tmp_path)), ["a" * 64], tmp_path)
