"""Services: finding their addresses, deploying a new version, stopping one."""

from __future__ import annotations

import asyncio
import os
from typing import Final

from titan.api.pipeline_commands import deploy_command
from titan.api.services import GetService, ListServices, ServiceView, StopService
from titan.errors import DeployFailed
from titan.ids import JobId, RunId, new_run_id, strip_v1_prefix
from titan.sdk.caller import owner
from titan.sdk.handles import AsyncRunHandle
from titan.sdk.runs import Parameter, RunsApi

_OVER: Final = ("COMPLETED", "FAILED", "DEAD", "CANCELLED", "SKIPPED")


class ServicesApi(RunsApi):
    """Services of a client. A service is known by the id of its job."""

    async def list_services(self, name: str = "", run: object | None = None) -> list[ServiceView]:
        """Returns the active services with their health and addresses."""
        for spelt in dict.fromkeys((name, strip_v1_prefix(name))):
            query = ListServices(name=spelt, run="" if run is None else str(run))
            found = await self._read(query, list[ServiceView])
            if found:
                return found
        return []

    async def get_service(self, name: str) -> ServiceView:
        """Returns the service that this name currently resolves to. Raises `NotFound`."""
        return await self._read(GetService(name=name), ServiceView)

    async def stop_service(self, job_id: str, run: object | None = None) -> str:
        """Stops a service and everything it started. It is not restarted.

        Without `run`, stops the deployed service and any pending replacement or, if none is deployed,
        the service in the newest run that has it. Returns `"STOPPED: DAG-<id>"`, even if it had
        already stopped. Raises `NotFound`.
        """
        for found, job in await self._to_stop(job_id, run):
            await self._write(StopService(run=found, job=job))
        return f"STOPPED: DAG-{strip_v1_prefix(job_id)}"

    async def _to_stop(self, name: str, run: object | None) -> list[tuple[RunId, JobId]]:
        if run is None:
            live = await self.list_services(name)
            deployed = {view.version: (view.run, JobId(view.name)) for view in live if view.version}
            if deployed:  # the candidate first, or it would take over
                return [deployed[version] for version in sorted(deployed)]
            if live:
                return [(live[-1].run, JobId(live[-1].name))]
        job = await self.get_job(name, run)
        return [(job.run, job.id)]

    async def deploy_services(
        self,
        path: str | os.PathLike[str],
        timeout: float = 60.0,
        *,
        parameters: dict[str, Parameter] | None = None,
    ) -> AsyncRunHandle:
        """Deploys the services in a pipeline file, replacing those with the same names.

        Returns when all are healthy. If one is not healthy within `timeout` seconds, it is stopped,
        its previous version is kept, and `DeployFailed` is raised.
        """
        from titan.spec.yaml_file import load_pipeline

        loaded = await asyncio.to_thread(load_pipeline, path)
        run = new_run_id()
        async with self._bundled(loaded) as (bundle, times):
            command = deploy_command(
                loaded.spec,
                run=run,
                bundle=bundle,
                source_file=loaded.source.digest,
                bundle_times=times,
                wait_ms=max(1, round(timeout * 1000)),
                parameters=parameters,
                owner=owner(),
            )
        await self._write(command)
        names = [spec.id for spec in loaded.spec.jobs if spec.type == "service"]
        await self._until_current(run, names)
        return self._handle(run)

    async def _until_current(self, run: RunId, names: list[JobId]) -> None:
        """Until each service is the one to use, or has ended."""
        async for _ in self.watch_run(run):
            views = {view.name: view for view in await self.list_services(run=run)}
            if all(name not in views or views[name].version == "current" for name in names):
                break
        await self._raise_if_ended(run, names)

    async def _raise_if_ended(self, run: RunId, names: list[JobId]) -> None:
        failed = []
        for name in names:
            job = await self.get_job(name, run)
            if job.state in _OVER:
                failed.append(f"service '{name}' of run {run} is {job.state}: {job.reason}")
        if failed:
            raise DeployFailed("\n".join(failed), hint=f"titan logs {names[0]} --run {run}")
