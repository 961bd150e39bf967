"""Power cuts for the packs of small blobs, which are real files and not on the simulated disk."""

from __future__ import annotations

import os
import random
from pathlib import Path

from titan.master.blobs import packs, scrub

_synced_bytes: dict[str, int] = {}  # by the pack's name, which is unique


def interpose() -> None:
    """Record syncs instead of making them, and keep the real page cache from deciding anything."""

    def sync(fd: int) -> None:
        _synced_bytes[Path(f"/proc/self/fd/{fd}").readlink().name] = os.fstat(fd).st_size

    packs.sync_data, packs._NO_WAIT = sync, 0
    scrub.SCRUB_REST_S_MIN = scrub.SCRUB_REST_S_MAX = 2.0  # A seed lasts only seconds.


def power_cut(folder: Path) -> None:
    """Keep only what was synced. Some packs end in a torn record, and some indexes are cut short."""
    for path in folder.glob(packs.PACK_FILES):
        if path.is_symlink():  # It was made unreadable.
            continue
        rng = random.Random(path.name)
        durable = path.read_bytes()[: _synced_bytes.get(path.name, 0)]
        path.write_bytes(durable + durable[: rng.choice((0, 20, 50))])
        if (index := path.with_suffix(".index")).exists():
            os.truncate(index, rng.randint(0, index.stat().st_size))
