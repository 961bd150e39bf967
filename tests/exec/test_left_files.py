"""Large undeclared files that a worker keeps."""

import os
from pathlib import Path

import pytest

from titan.errors import NotFound
from titan.exec.files import left_files
from titan.exec.files.left_files import LeftFiles
from titan.files.fileset import Found, changed_since
from titan.wire.messages import FetchLeftFiles


class Sink(list):
    async def send(self, piece):
        self.append(piece)


async def keep(left, cwd, attempt=1):
    (cwd / "model").mkdir(parents=True, exist_ok=True)
    for name, text in (("model/a", "123"), ("model/b", ""), ("z", "4567")):
        (cwd / name).write_text(text)
    return await left.keep("r", attempt, cwd=cwd, found=sorted(changed_since(cwd, {})))


async def fetch(left, attempt=1, *, offset=0, run="r"):
    sink = Sink()
    asked = FetchLeftFiles(run=run, job="a", attempt=attempt, is_content=True, offset=offset)
    await left.serve(asked, sink)
    return b"".join(sink)


async def test_they_survive_a_restart_resume_anywhere_and_expire(tmp_path):
    assert await keep(LeftFiles(tmp_path / "left"), tmp_path / "cwd")
    left = LeftFiles(tmp_path / "left")
    await left.sweep()
    for offset in range(8):
        assert await fetch(left, offset=offset) == b"1234567"[offset:]
    with pytest.raises(NotFound):
        await fetch(left, run="other")
    os.utime(next(tmp_path.glob("left/*/listing")), (1, 1))
    await LeftFiles(tmp_path / "left").sweep()
    assert not list(tmp_path.glob("left/*"))


async def test_the_oldest_make_room(tmp_path, monkeypatch):
    monkeypatch.setattr(left_files, "LEFT_ON_WORKER_BYTES_MAX", 6)
    assert not await keep(LeftFiles(tmp_path / "left"), tmp_path / "cwd")
    monkeypatch.setattr(left_files, "LEFT_ON_WORKER_BYTES_MAX", 13)
    left = LeftFiles(tmp_path / "left")
    assert await keep(left, tmp_path / "cwd", 1)
    assert await keep(left, tmp_path / "cwd", 2)
    assert await fetch(left, 2) == b"1234567"
    with pytest.raises(NotFound, match="no longer has"):
        await fetch(left, 1)


async def test_a_link_in_place_of_a_folder_is_not_followed(tmp_path):
    left = LeftFiles(tmp_path / "left")
    await keep(left, tmp_path / "cwd")
    model = next(tmp_path.glob("left/*/files/model"))
    model.symlink_to(model.rename(tmp_path / "elsewhere"))
    with pytest.raises(NotFound):
        await fetch(left)


async def test_a_later_write_does_not_change_a_kept_file(tmp_path: Path) -> None:
    (file := tmp_path / "cwd/error.log").parent.mkdir()
    file.write_text("first")
    found = [Found("error.log", file, 0o644, 5, False, file.stat().st_mtime_ns)]
    await LeftFiles(tmp_path / "left").keep("r", 1, cwd=None, found=found, is_private=True)
    file.write_text("later")
    assert [one.read_text() for one in tmp_path.glob("left/*/files/*")] == ["first"]
