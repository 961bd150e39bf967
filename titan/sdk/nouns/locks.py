"""`client.locks`: listing and holding locks."""

from __future__ import annotations

from titan.api.nouns import locks
from titan.api.operations.verbs import M
from titan.sdk.locks import AsyncLock
from titan.sdk.nouns import Noun, blocks_with
from titan.sdk.sync_client import Lock
from titan.spec.durations import Duration, seconds_of


class Locks(Noun[M], locks.Locks[M]):
    """The operations of `titan locks`."""

    @blocks_with(Lock)
    def hold(
        self,
        name: str,
        *,
        ttl: Duration = 30.0,
        timeout: Duration | None = None,
        slots: int = 1,
        data: str = "",
    ) -> AsyncLock:
        """Returns a distributed lock, to use as a context manager or with `acquire`.

        As a context manager, it waits up to `timeout` seconds (by default forever) before raising
        `TimedOut`, and is renewed until the block exits. The lock expires `ttl` after the
        last renewal and, inside a task, when the attempt ends.

        `slots` makes it a semaphore with that many holders. `data` is shown by `locks.list`.
        """
        ttl_s = seconds_of(ttl, "ttl")
        timeout = seconds_of(timeout)
        return AsyncLock(self._client, name, ttl_s=ttl_s, timeout=timeout, slots=slots, data=data)
