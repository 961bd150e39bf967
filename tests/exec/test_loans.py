"""A last consumer takes its input out of the cache, and nobody else ever sees what it does to it."""

import hashlib
import mmap
import os
from contextlib import ExitStack

import pytest

from titan.exec.blobs.cache import FileCache
from titan.exec.files import inputs
from titan.spec.manifest import FileEntry

DATA = b"the input"
DIGEST = hashlib.sha256(DATA).hexdigest()


@pytest.fixture
async def cache(tmp_path):
    made = FileCache(tmp_path / "files", source=None, bytes_max=100)
    await produce(made, tmp_path)
    return made


async def produce(cache, folder):
    (folder / "made").write_bytes(DATA)
    await cache.adopt(DIGEST, folder / "made")
    (folder / "made").unlink()


async def is_moved(cache, folder, *targets):
    entry = FileEntry("f", DIGEST, len(DATA), 0o750)
    chosen = [inputs.Placed(entry, target, DIGEST) for target in targets]
    await inputs.place(chosen, folder / "job", cache=cache, movable=[DIGEST])
    for target in targets:
        path = folder / "job" / target
        assert (path.read_bytes(), path.stat().st_nlink, path.stat().st_mode & 0o777) == (
            DATA,
            1,
            0o750,
        )
    return not (folder / "files" / DIGEST).exists()


async def test_the_file_comes_back_as_a_private_copy(cache, tmp_path):
    descriptors = len(os.listdir("/proc/self/fd"))  # noqa: PTH208
    assert await is_moved(cache, tmp_path, "a/f")
    with (tmp_path / "job/a/f").open("ab") as file:
        file.write(b", and more")
    async with cache.use(DIGEST) as path:
        (tmp_path / "job/a/f").write_bytes(b"overwritten")
        assert path.read_bytes() == DATA
    assert len(os.listdir("/proc/self/fd")) <= descriptors  # noqa: PTH208


@pytest.mark.parametrize("change", [b"THE input", b"short"])
async def test_a_changed_file_is_missing_until_it_is_made_again(cache, tmp_path, change):
    assert await is_moved(cache, tmp_path, "f")
    (tmp_path / "job/f").write_bytes(change)
    assert not await cache.has(DIGEST)
    await produce(cache, tmp_path)
    assert await is_moved(cache, tmp_path, "g")
    (tmp_path / "job/g").write_bytes(change)
    await produce(cache, tmp_path)
    assert await cache.read(DIGEST) == DATA


@pytest.mark.parametrize("other", ["reader", "mapping", "link", "result", "target"])
async def test_a_file_that_another_can_see_is_copied(cache, tmp_path, other):
    path = tmp_path / "files" / DIGEST
    with ExitStack() as until:
        cache.pin(DIGEST, until=until)
        if other == "reader":
            await cache.hold(DIGEST, until=until)
        elif other == "mapping":
            with path.open("rb") as file:
                until.enter_context(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY))
        elif other == "link":
            os.link(path, tmp_path / "link")
        elif other == "result":
            cache.pin(DIGEST, until=until)
        assert not await is_moved(cache, tmp_path, *(["f", "g"] if other == "target" else ["f"]))
