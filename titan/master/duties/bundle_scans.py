"""The leader reads bundles for `glob`, `cache.files`, and whether code uses the scheduled time.

Every pending scan gets a result (`titan/fsm/inputs/scans.py`). A bundle that cannot be read gets the safe
one, in which everything counts, and a glob fails. It also reads the large output that a `foreach` needs.
"""

from __future__ import annotations

import asyncio
import logging
import tempfile
import zlib
from contextlib import aclosing
from dataclasses import dataclass, field
from itertools import islice

from msgspec.structs import replace

from titan.api.cache import BundleScan, RecordScan, ScanRequest
from titan.files.file_metadata import Listing
from titan.fsm.inputs.cached_results import result_of
from titan.ids import Digest
from titan.limits import (
    EXPRESSION_DATA_BYTES_MAX,
    GLOB_BYTES_MAX,
    SCAN_TIMEOUT_S,
    SCANNED_BUNDLES_KEPT,
    SCANS_AT_ONCE,
    SCANS_PER_BATCH,
)
from titan.master.blobs.bundles import write_archive
from titan.master.blobs.keeper import BlobKeeper
from titan.master.blobs.scanning import BundleIndex
from titan.master.leader.services import LeaderService
from titan.master.process.outbound import in_thread

log = logging.getLogger(__name__)


@dataclass
class BundleScanner(LeaderService):
    """Answers pending scans, oldest first, and those of one bundle together."""

    blobs: BlobKeeper
    _indexes: dict[Digest, BundleIndex] = field(default_factory=dict, init=False)
    period_s = 0.1

    def is_dormant(self) -> bool:
        return not self.term.state.scans

    async def tick(self) -> None:
        """Fill the free threads."""
        bundles = dict.fromkeys(one.request.bundle for one in self.term.state.scans.values())
        for bundle in islice(bundles, SCANS_AT_ONCE):
            if bundle not in self.tasks:
                self.spawn(bundle, self._answer(bundle))

    async def _answer(self, bundle: Digest) -> None:
        pending = self.term.state.scans.items()
        wanted = ((key, one.request) for key, one in pending if one.request.bundle == bundle)
        requests = dict(islice(wanted, SCANS_PER_BATCH))
        try:
            async with asyncio.timeout(SCAN_TIMEOUT_S):
                scans = await self._scans(bundle, requests)
        except Exception as error:  # the archive is a user's, and each decoder fails differently
            log.warning("cannot scan bundle %s, so all of it counts: %r", bundle, error)
            scans = [BundleScan()] * len(requests)
        answers = zip(requests, scans, strict=True)
        await asyncio.gather(*(self.commit(RecordScan(key=key, scan=one)) for key, one in answers))

    async def _scans(self, bundle: Digest, requests: dict[str, ScanRequest]) -> list[BundleScan]:
        if all(one.is_output for one in requests.values()):
            async with aclosing(self.blobs.stream(bundle, 0, EXPRESSION_DATA_BYTES_MAX)) as pieces:
                output = b"".join([piece async for piece in pieces])
            return [await in_thread(lambda: _packed(output), name="output scan")] * len(requests)
        index = await self._index(bundle)
        results = {
            key: await self._artifacts_of(*one.result)
            for key, one in requests.items()
            if one.result
        }
        return await in_thread(
            lambda: [_scan(index, key, one, results.get(key)) for key, one in requests.items()],
            name="bundle scan",
        )

    async def _artifacts_of(self, key: str, ended_ms: int) -> Listing | None:
        """List the artifacts of a cache entry, or return None if the cache no longer has it."""
        known = self.term.state.results.get(key)
        result = result_of(self.term.state, known) if known and known.ended_ms == ended_ms else None
        return await self.blobs.listing(result.manifest) if result and result.manifest else None

    async def _index(self, bundle: Digest) -> BundleIndex:
        index = self._indexes.pop(bundle, None)
        if index is None:
            with tempfile.TemporaryFile(prefix="titan-scan-") as copy:
                await write_archive(self.blobs, bundle, out=copy)
                index = await in_thread(lambda: BundleIndex(copy), name="bundle scan")
        self._indexes[bundle] = index
        if len(self._indexes) > SCANNED_BUNDLES_KEPT:
            del self._indexes[next(iter(self._indexes))]
        return index


def _packed(output: bytes) -> BundleScan:
    packed = zlib.compress(output)
    if len(packed) > GLOB_BYTES_MAX:
        return BundleScan(problem=f"exceeds {GLOB_BYTES_MAX} bytes when it is compressed")
    return BundleScan(paths=packed)


def _scan(index: BundleIndex, key: str, request: ScanRequest, result: Listing | None) -> BundleScan:
    if request.result is None:
        scan = index.scan(request)
        # Nothing tells whether those files have changed, and no other run has this key.
        is_unknown = index.leads_outside(request.patterns or ())
        return replace(scan, files=key.encode()) if is_unknown else scan
    fits = result is not None and index.fits(result, patterns=request.patterns or ())
    return BundleScan(fits_result=fits)
