"""A job's small files travel together, so that each does not cost a round trip."""

import asyncio
import contextlib
from types import SimpleNamespace

from titan.exec.files import inputs
from titan.files import fileset

COUNT = 20


async def test_small_files_are_stored_and_fetched_at_once(tmp_path):
    (out := tmp_path / "out").mkdir()
    for number in range(COUNT):
        (out / str(number)).write_text(f"file {number}")
    stored, fetched, all_there = {}, set(), asyncio.Barrier(COUNT)

    async def put(digest, path):
        stored[digest] = path
        await all_there.wait()

    @contextlib.asynccontextmanager
    async def use(digest):
        if digest not in fetched:
            fetched.add(digest)
            await all_there.wait()
        yield stored[digest]

    found = fileset.find(out, ["*"])
    (folder := tmp_path / "in").mkdir()
    async with asyncio.timeout(30):
        manifest = await fileset.store(found, fileset.hashed(found), put=put, scratch=tmp_path)
        await inputs.place_all(manifest, folder, cache=SimpleNamespace(use=use, read=None))
    assert {one.name: one.read_text() for one in folder.iterdir()} == {
        str(number): f"file {number}" for number in range(COUNT)
    }
