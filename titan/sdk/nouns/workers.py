"""`client.workers`: listing, launching, cordoning, draining and barring workers."""

from __future__ import annotations

import asyncio
import builtins
from collections.abc import Iterable

import msgspec

from titan.api.security import Bar, GetTrust, TrustView
from titan.api.workers import (
    ConfirmWorkerOff,
    ListWorkers,
    RecordLaunch,
    SetWorkerMode,
    WorkerView,
)
from titan.ids import new_launch_id
from titan.limits import WORKER_SHUTDOWN_TIMEOUT_S
from titan.sdk.listing import one_named, selected
from titan.sdk.nouns import M, Noun, verb
from titan.spec.durations import Duration, seconds_of

_EXIT_S = 1.5  # an idle worker that was told to leave may be exiting already


class Workers(Noun[M]):
    """The operations of `titan workers`."""

    @verb
    async def list(
        self, *, limit: int | None = None, state: str = "", tags: Iterable[str] = ()
    ) -> builtins.list[WorkerView]:
        """Returns the cluster's workers."""
        return selected(
            "workers list",
            await self._session.read(ListWorkers(), list[WorkerView]),
            limit=limit,
            state=state,
            tags=tags,
        )

    @verb
    async def launch(self, pool: str, count: int = 1) -> builtins.list[str]:
        """Launches workers in a pool now. Returns the launch ids."""
        launches = tuple(new_launch_id() for _ in range(count))
        await self._session.write(RecordLaunch(pool=pool, launches=launches))
        return list(launches)

    @verb
    async def cordon(self, worker: str, *, reason: str = "") -> WorkerView:
        """Stops giving new jobs to a worker, given its ID or name, and returns it. Its jobs continue."""
        return await self._set_mode(worker, "cordoned", reason=reason)

    @verb
    async def uncordon(self, worker: str, *, reason: str = "") -> WorkerView:
        """Lets a cordoned worker accept jobs again, and returns it. One that has exited stays `lost`."""
        return await self._set_mode(worker, "open", reason=reason)

    @verb
    async def drain(
        self, worker: str, *, timeout: Duration | None = None, reason: str = ""
    ) -> WorkerView:
        """Lets a worker finish its jobs and exit. Jobs that outlast `timeout` run elsewhere."""
        timeout_s = seconds_of(timeout, "timeout")
        return await self._set_mode(worker, "draining", timeout_s=timeout_s, reason=reason)

    @verb
    async def shutdown(
        self,
        worker: str,
        *,
        now: bool = False,
        timeout: Duration = WORKER_SHUTDOWN_TIMEOUT_S,
        reason: str = "",
    ) -> WorkerView:
        """Drains a worker for at most `timeout`, or stops it `now`. Its jobs then run elsewhere."""
        timeout_s = seconds_of(timeout, "timeout")
        return await self._set_mode(
            worker, "draining", timeout_s=0 if now else timeout_s, reason=reason
        )

    @verb
    async def bar(self, worker: str) -> str:
        """Revokes a worker's access immediately, and reschedules its jobs. Returns its ID."""
        return await self._set_barred(worker, lift=False)

    @verb
    async def unbar(self, worker: str) -> str:
        """Restores a barred worker's access; you must then restart it. Returns its ID."""
        return await self._set_barred(worker, lift=True)

    @verb
    async def confirm_off(self, worker: str) -> str:
        """Confirms that an offline worker, given its ID or name, is not running. Returns its ID.

        Other services can then take the ports that it had routes to, and deploys no longer wait for its
        jobs. If it is only cut off, its jobs may reach the wrong service, and a migration may run twice
        at once.
        """
        return str(await self._session.write(ConfirmWorkerOff(worker=worker)))

    @verb
    async def get(self, worker: str) -> WorkerView:
        """Returns one of `list`, given its ID or name. Raises `NotFound`."""
        return one_named("workers list", await self.list(), worker)

    async def _set_mode(
        self, wanted: str, mode: str, *, timeout_s: float | None = None, reason: str = ""
    ) -> WorkerView:
        """Returns the worker in its resulting state. A mode does not bring back one that is away."""
        found = _named(await self.list(), wanted)
        timeout_ms = None if timeout_s is None else int(timeout_s * 1000)
        await self._session.write(
            SetWorkerMode(worker=found.id, mode=mode, timeout_ms=timeout_ms, reason=reason)
        )
        if found.state == "draining" and mode != "draining" and not found.running:
            await asyncio.sleep(_EXIT_S)
            now = [one for one in await self.list() if one.id == found.id]
            return now[0] if now else msgspec.structs.replace(found, state="lost")
        if found.state not in ("online", "cordoned", "draining"):
            return found
        return msgspec.structs.replace(found, state="online" if mode == "open" else mode)

    async def _set_barred(self, wanted: str, *, lift: bool) -> str:
        is_barred = f"worker/{wanted}" in (await self._session.read(GetTrust(), TrustView)).barred
        known = await self.list()
        is_known = any(wanted in (one.id, one.name) for one in known)
        found = wanted if is_barred and not is_known else _named(known, wanted).id
        await self._session.write(Bar(holder=f"worker/{found}", lift=lift))
        return found


def _named(found: list[WorkerView], wanted: str) -> WorkerView:
    return one_named("workers list", found, wanted)
