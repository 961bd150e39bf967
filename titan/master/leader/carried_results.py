"""Small files that a worker sends with its result, which saves it the round trip of an upload.

The result is proposed only once its files are stored and published, as after an upload. Until it is
confirmed, the worker keeps both in its outbox and repeats them on every connection. Files that arrive
together, or while others are being stored, share their syncs and their log entry.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from titan.errors import TitanError
from titan.fsm.files.objects import store_for
from titan.fsm.state.model import State, Worker
from titan.ids import AttemptId, Digest
from titan.limits import CARRIED_BYTES_MAX, CARRIED_FILES_MAX, OUTPUTS_TIMEOUT_S
from titan.spec import fast_paths
from titan.spec.version_gates import Since
from titan.wire.messages import AttemptEnded, RunAttempt

if TYPE_CHECKING:
    from titan.master.blobs.keeper import BlobKeeper

_NOT_STORED: Final = "artifacts_not_stored"
_RETRY_S: Final = 2.0


def may_carry(state: State, order: RunAttempt, worker: Worker) -> bool:
    """A worker that is limited to namespaces must upload its files, to prove that it has them."""
    return (
        state.version >= Since.CARRIED_RESULTS
        and not (worker.policy and worker.policy.namespaces)
        and store_for(state, CARRIED_BYTES_MAX) is None
        and fast_paths.CARRIED_RESULT.allows(order.spec)
    )


class CarriedResults:
    """The results of one worker's session whose files are being stored."""

    def __init__(self, blobs: BlobKeeper) -> None:
        self._blobs = blobs
        self._storing: dict[AttemptId, asyncio.Task[None]] = {}
        self._unstored: dict[Digest, bytes] = {}
        self._turn = asyncio.Lock()
        self.waits: dict[AttemptId, str] = {}  # as in `Heartbeat.waits`

    def store(
        self,
        result: AttemptEnded,
        *,
        uploader: str,
        is_live: Callable[[], bool],
        then: Callable[[AttemptEnded], None],
    ) -> None:
        """Calls `then` with the result, or with the failure to store its files."""

        async def work() -> None:
            try:
                problem = await self._keep_all(result, uploader=uploader, is_live=is_live)
            finally:
                del self._storing[result.attempt]
                self.waits.pop(result.attempt, None)
            failed = replace(result, exit_code=1, cause=_NOT_STORED, detail=problem, artifacts=None)
            then(failed if problem else result)

        if result.attempt not in self._storing:
            self._storing[result.attempt] = asyncio.create_task(work(), name="store a result")

    def close(self) -> None:
        """The session is over."""
        for task in self._storing.values():
            task.cancel()

    async def _keep_all(
        self, result: AttemptEnded, *, uploader: str, is_live: Callable[[], bool]
    ) -> str:
        """Returns why the files are not stored; "" if they are."""
        files = result.carried
        if len(files) > CARRIED_FILES_MAX or sum(map(len, files)) > CARRIED_BYTES_MAX:
            return "the result is too large to be sent without an upload"
        loop = asyncio.get_running_loop()
        until_s, problem = loop.time() + OUTPUTS_TIMEOUT_S, "the attempt has ended"
        while is_live() and loop.time() < until_s:
            try:
                await self._keep(files, uploader=uploader)
            except (TitanError, OSError) as error:
                problem = str(error) or type(error).__name__
                self.waits[result.attempt] = (
                    f"waiting for the masters to store its results: {problem}"
                )
                await asyncio.sleep(_RETRY_S)
            else:
                return ""
        return problem

    async def _keep(self, files: Sequence[bytes], *, uploader: str) -> None:
        """Add the files to the next batch. The first of its results to get a turn stores all of it."""
        batch = self._unstored
        own = {Digest(hashlib.sha256(data).hexdigest()): data for data in files}
        batch.update(own)
        await asyncio.sleep(0)  # The other results of the same read join it.
        async with self._turn:
            if batch is self._unstored:
                self._unstored = {}
                await self._blobs.keep_small(batch, uploader=uploader)
                batch.clear()
        if batch:  # It has failed, so each result finds its own error.
            await self._blobs.keep_small(own, uploader=uploader)
