"""Workers, pools, and why a job waits for them: the client's side."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from titan.api.blockers import DeadlockView, ListDeadlocks
from titan.api.cluster import GetRetention, Retention, SetRetention
from titan.api.environments import EnvironmentList
from titan.api.fleet import FleetStatus
from titan.api.retention import size_limit
from titan.api.security import Bar, GetTrust, TrustView
from titan.api.workers import (
    ConfirmWorkerOff,
    ListPools,
    ListWorkers,
    PoolView,
    RecordLaunch,
    RemovePool,
    SetPool,
    SetWorkerMode,
    WorkerView,
    option_texts,
)
from titan.config import split_address
from titan.errors import NotFound
from titan.ids import RunId, WorkerId, new_launch_id
from titan.limits import DURATION_MS_MAX, WORKER_SHUTDOWN_TIMEOUT_S
from titan.sched.explain_types import Why
from titan.sdk.caller import several
from titan.sdk.listing import one_named
from titan.sdk.session import ClientCore
from titan.spec.values import resources as resources_of
from titan.spec.worker_policy import worker_policy
from titan.wire.messages import (
    AddMaster,
    AskEnvironments,
    AskFleet,
    EnvironmentsSeen,
    ExplainJob,
    FleetSeen,
    JobExplained,
    LeaderNamed,
    RemoveMaster,
    TransferLeadership,
)

_EXIT_S = 1.5  # an idle worker that was told to leave may be exiting already


class FleetApi(ClientCore):
    """The part of the client about those who run jobs."""

    async def list_workers(self) -> list[WorkerView]:
        """Returns the cluster's workers."""
        return await self._read(ListWorkers(), list[WorkerView])

    async def get_fleet(self, run_id: object | None = None) -> FleetStatus:
        """Returns the leader's view of queues, active and recent runs, and worker heartbeats.

        The request is cheap enough to poll. With `run_id`, the result includes that run's jobs.
        """
        run = RunId("" if run_id is None else str(run_id))
        answer = await self._ask(AskFleet(whole=True, run=run), FleetSeen)
        return msgspec.msgpack.decode(answer.fleet, type=FleetStatus)

    async def list_deadlocks(self) -> list[DeadlockView]:
        """Returns the cycles of jobs and runs that wait for each other.

        The leader breaks a deadlock after a few seconds, unless a timeout may end it.
        """
        return await self._read(ListDeadlocks(), list[DeadlockView])

    async def set_worker_mode(
        self, worker: str, mode: str, *, timeout_s: float | None = None, reason: str = ""
    ) -> None:
        """Sets a worker's mode.

        An `open` worker accepts jobs, a `cordoned` worker accepts no new jobs, and a `draining`
        worker finishes its jobs and exits. When draining, jobs still running after `timeout_s`
        seconds are killed and rescheduled; 0 kills them immediately.
        """
        timeout_ms = None if timeout_s is None else int(timeout_s * 1000)
        reason = await self._recordable(reason)
        await self._write(
            SetWorkerMode(worker=WorkerId(worker), mode=mode, timeout_ms=timeout_ms, reason=reason)
        )

    async def _set_mode(
        self, wanted: str, mode: str, *, timeout_s: float | None = None, reason: str = ""
    ) -> WorkerView:
        """Returns the worker in its resulting state. A mode does not bring back one that is away."""
        found = _named(await self.list_workers(), wanted)
        await self.set_worker_mode(found.id, mode, timeout_s=timeout_s, reason=reason)
        if found.state == "draining" and mode != "draining" and not found.running:
            await asyncio.sleep(_EXIT_S)
            now = [one for one in await self.list_workers() if one.id == found.id]
            return now[0] if now else msgspec.structs.replace(found, state="lost")
        if found.state not in ("online", "cordoned", "draining"):
            return found
        return msgspec.structs.replace(found, state="online" if mode == "open" else mode)

    async def _cordon(self, worker: str, *, reason: str = "") -> WorkerView:
        """Stops giving new jobs to a worker, given its ID or name, and returns it. Its jobs continue."""
        return await self._set_mode(worker, "cordoned", reason=reason)

    async def _uncordon(self, worker: str, *, reason: str = "") -> WorkerView:
        """Lets a cordoned worker accept jobs again, and returns it. One that has exited stays `lost`."""
        return await self._set_mode(worker, "open", reason=reason)

    async def _drain(
        self, worker: str, *, timeout_s: float | None = None, reason: str = ""
    ) -> WorkerView:
        """Lets a worker finish its jobs and exit. Jobs that outlast `timeout_s` run elsewhere."""
        return await self._set_mode(worker, "draining", timeout_s=timeout_s, reason=reason)

    async def _shutdown(
        self,
        worker: str,
        *,
        now: bool = False,
        timeout_s: float = WORKER_SHUTDOWN_TIMEOUT_S,
        reason: str = "",
    ) -> WorkerView:
        """Drains a worker for at most `timeout_s`, or stops it `now`. Its jobs then run elsewhere."""
        return await self._set_mode(
            worker, "draining", timeout_s=0 if now else timeout_s, reason=reason
        )

    async def _bar_worker(self, worker: str) -> str:
        """Revokes a worker's access immediately, and reschedules its jobs. Returns its ID."""
        return await self._set_barred(worker, lift=False)

    async def _unbar_worker(self, worker: str) -> str:
        """Restores a barred worker's access; you must then restart it. Returns its ID."""
        return await self._set_barred(worker, lift=True)

    async def _confirm_off(self, worker: str) -> str:
        """Confirms that an offline worker, given its ID or name, is not running. Returns its ID.

        Other services can then take the ports that it had routes to, and deploys no longer wait for its
        jobs. If it is only cut off, its jobs may reach the wrong service, and a migration may run twice
        at once.
        """
        return str(await self._write(ConfirmWorkerOff(worker=worker)))

    async def _set_barred(self, wanted: str, *, lift: bool) -> str:
        is_barred = f"worker/{wanted}" in (await self._read(GetTrust(), TrustView)).barred
        known = await self.list_workers()
        is_known = any(wanted in (one.id, one.name) for one in known)
        found = wanted if is_barred and not is_known else _named(known, wanted).id
        await self._write(Bar(holder=f"worker/{found}", lift=lift))
        return found

    async def _add_master(self, address: str) -> None:
        """Adds a master that was started with `--join`. It counts once it has caught up."""
        split_address(address)
        await self._transport.call(AddMaster(address=address, who=self._who))

    async def _remove_master(self, address: str) -> None:
        """Removes a master permanently. Its process exits."""
        split_address(address)
        await self._transport.call(RemoveMaster(address=address, who=self._who))

    async def _transfer(self, address: str = "") -> str:
        """Transfers leadership, by default to the most up-to-date master. Returns its address."""
        order = TransferLeadership(address=address, who=self._who)
        return (await self._ask(order, LeaderNamed)).address

    async def list_environments(
        self, *, worker: str = "", limit: int | None = None
    ) -> EnvironmentList:
        """Returns the environments cached on all connected workers, or on one by its id or name."""
        found = await self._environments(AskEnvironments(worker=worker))
        return msgspec.structs.replace(found, environments=found.environments[:limit])

    async def _delete_environments(
        self, ids: str | Iterable[str] | None, *, worker: str = ""
    ) -> EnvironmentList:
        """Removes environments by id or id prefix, or all with None. Returns those removed.

        Running jobs keep theirs until they finish. The next job that needs one rebuilds it. Raises
        `NotFound`, after removing the others, for an id that no worker has.
        """
        wanted = None if ids is None else several(ids)
        found = await self.remove_environments(wanted, worker=worker)
        for given in () if found.omitted else wanted or ():
            if not any(one.id.startswith(given) for one in found.environments):
                raise NotFound(f"no worker has an environment {given}")
        return found

    async def remove_environments(
        self, ids: str | Iterable[str] | None, *, worker: str = ""
    ) -> EnvironmentList:
        """Removes environments by id or id prefix, or all with None. Returns those removed.

        Running jobs keep theirs until they finish. The next job that needs one rebuilds it.
        """
        prefixes = ("",) if ids is None else (ids,) if isinstance(ids, str) else tuple(ids)
        if not prefixes:
            return EnvironmentList(environments=())
        return await self._environments(
            AskEnvironments(remove=prefixes, worker=worker, who=self._who)
        )

    async def _environments(self, message: AskEnvironments) -> EnvironmentList:
        answer = await self._ask(message, EnvironmentsSeen)
        return msgspec.msgpack.decode(answer.found, type=EnvironmentList)

    async def list_pools(self) -> list[PoolView]:
        """Returns the autoscaling worker pools."""
        return await self._read(ListPools(), list[PoolView])

    async def set_pool(
        self,
        name: str,
        *,
        provider: str = "local",
        capabilities: Iterable[str] = (),
        slots: int = 1,
        resources: Mapping[str, float | str] | None = None,
        min: int = 0,  # noqa: A002
        max: int = 1,  # noqa: A002
        idle_s: float = 300,
        cooldown_s: float = 5,
        register_s: float = 60,
        url: str = "",
        secret: str = "",
        permanent: bool = False,
        secret_name: str = "",
        options: Mapping[str, str | float | Sequence[str]] | None = None,
        namespaces: Iterable[str] = (),
        require_isolation: bool = False,
        time_limit_s: float = 0,
    ) -> str:
        """Creates or updates an autoscaling pool. Returns "made" or "changed".

        Omitted options are reset to their defaults.

        - `provider`: local, webhook, ssh, slurm, kubernetes or a plug-in, which checks `options`.
        - `min`, `max`: the smallest and largest number of workers.
        - `capabilities`, `slots`, `resources`: what each worker offers.
        - `idle_s`: how long a worker may be idle before it exits. With `permanent`, it stays.
        - `cooldown_s`: the shortest time between launches.
        - `register_s`: how long a new worker may take to register before its launch fails.
        - `time_limit_s`: each worker leaves after this time, and gets only jobs that fit.
        - `namespaces`, `require_isolation`: restrict the jobs that the workers accept.
        - `url`: the address of a webhook provider. Requests are signed with `secret`, or with the
          cluster's secret `secret_name`.
        """
        answer = await self._write(
            SetPool(
                name=name,
                provider=provider,
                capabilities=several(capabilities),
                slots=slots,
                resources=resources_of(dict(resources or {})),
                workers_min=min,
                workers_max=max,
                idle_ms=int(idle_s * 1000),
                cooldown_ms=int(cooldown_s * 1000),
                register_ms=int(register_s * 1000),
                url=url,
                secret=secret,
                permanent=permanent,
                secret_name=secret_name,
                options=option_texts(options or {}),
                time_limit_ms=int(time_limit_s * 1000),
                policy=worker_policy(namespaces, requires_isolation=require_isolation),
            )
        )
        return str(answer)

    async def remove_pool(self, name: str) -> None:
        """Deletes a pool. Its ephemeral workers finish their jobs and exit."""
        await self._write(RemovePool(name=name))

    async def launch_workers(self, pool: str, count: int = 1) -> list[str]:
        """Launches workers in a pool now. Returns the launch ids."""
        launches = tuple(new_launch_id() for _ in range(count))
        await self._write(RecordLaunch(pool=pool, launches=launches))
        return list(launches)

    async def get_retention(self) -> Retention:
        """Returns the retention policy for finished runs and unused files."""
        return await self._read(GetRetention(), Retention)

    async def set_retention(
        self,
        *,
        runs: int | None = None,
        jobs: int | None = None,
        keep_s: float | None = None,
        files_s: float | None = None,
        size: int | str | None = None,
        history_s: float | None = None,
        reset: bool = False,
    ) -> Retention:
        """Updates and returns the retention policy. Omitted settings are unchanged.

        - `runs`, `jobs`: how many of the newest finished runs, and of their jobs, to keep.
        - `keep_s`: how long to keep a run after it finishes.
        - `history_s`: how long to keep its record, if longer than `keep_s`, which then limits its files.
        - `files_s`: how long to keep an unreferenced file after its upload.
        - `size`: the total size of the finished runs' files, in bytes or as `"500GB"`; 0 for no limit.
        - `reset`: start from the default policy, in which no count deletes a run.

        Expired data is deleted in the background.
        """
        return await self._limit_cluster(
            runs=runs,
            jobs=jobs,
            keep_s=keep_s,
            files_s=files_s,
            size=size,
            history_s=history_s,
            reset=reset,
            zero_lifts=False,
        )

    async def _limit_cluster(
        self,
        *,
        runs: int | None,
        jobs: int | None,
        keep_s: float | None,
        files_s: float | None,
        size: int | str | None,
        history_s: float | None,
        reset: bool,
        zero_lifts: bool = True,
    ) -> Retention:
        """Without `zero_lifts`, a count or `keep_s` of 0 keeps no run."""
        order = SetRetention(
            runs_max=runs,
            jobs_max=jobs,
            keep_ms=_ms(keep_s),
            lease_ms=_ms(files_s),
            bytes_max=size_limit(size),
            history_ms=_ms(history_s),
            reset=reset,
            zero_lifts=zero_lifts and 0 in (runs, jobs, keep_s),
        )
        await self._write(order)
        return await self.get_retention()

    async def why(self, job: object, run_id: object | None = None) -> Why:
        """Returns why a job is not running, and the smallest change that would start it.

        `run_id` is a run id or a handle.
        """
        in_run = RunId("" if run_id is None else str(run_id))
        answer = await self._ask(ExplainJob(job=str(job), run=in_run), JobExplained)
        return msgspec.msgpack.decode(answer.why, type=Why)


def _named(found: list[WorkerView], wanted: str) -> WorkerView:
    return one_named("workers list", found, wanted)


def _ms(seconds: float | None) -> int | None:
    return None if seconds is None else int(min(seconds * 1000, DURATION_MS_MAX + 1))
