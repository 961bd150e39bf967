"""The part of `client.runs` that submits jobs and pipeline files."""

from __future__ import annotations

__lazy_modules__ = ["titan.common.user_log", "titan.sdk.jobs.job"]

import asyncio
import os
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal

from titan.api.operations.arguments import date_of
from titan.api.operations.verbs import M
from titan.common.user_log import warn_caller
from titan.ids import new_run_id
from titan.sdk.caller import budget_of, concurrency_of, description_of, labels_of, notify_of, owner
from titan.sdk.jobs.job import TitanJob
from titan.sdk.nouns import Noun, starts_run
from titan.spec.dates import Day, Parameter, as_texts
from titan.spec.durations import Duration, seconds_of
from titan.spec.model import SCHEDULED_TIME, PipelineSpec

if TYPE_CHECKING:
    from titan.sdk.caller import Budget
    from titan.sdk.handles import AsyncRunHandle


_QUICK_JOBS_MAX: Final = 32


class RunSubmissions(Noun[M]):
    """The verbs of `client.runs` that start a run."""

    @starts_run
    async def submit(
        self,
        name: str,
        jobs: Iterable[TitanJob],
        agent_run_id: str | None = None,
        *,
        parameters: Mapping[str, Parameter] | None = None,
        budget: Budget | None = None,
        labels: Mapping[str, str] | None = None,
        notify: Mapping[str, Any] | None = None,
        description: str = "",
        project: str | os.PathLike[str] | Literal[False] | None = None,
        concurrency: int | str | Mapping[str, Any] | Sequence[Any] | None = None,
        no_cache: bool = False,
        idempotency_key: str | None = None,
        date: Day | None = None,
    ) -> AsyncRunHandle:
        """Submits `jobs` as a new run, uploads their files, and returns the run's handle.

            client.runs.submit("hello", [TitanJob("greet", command="echo hello")])

        - `agent_run_id`: groups runs as the stages of one agent run.
        - `parameters`: named values of the run, which jobs get as `TITAN_PARAM_<NAME>`.
        - `project`: a folder that contains the jobs' files, to upload as a whole.
        - `budget`: limits for the run and its sub-runs:
          `{jobs, depth, wall_time, cpu_time, units, on_limit}`.
        - `labels`: key-value strings that `runs.list` can filter by.
        - `notify`: maps events to notification channels, such as `{"failed": "ops"}`.
        - `description`: what the pipeline does, for people.
        - `concurrency`: limits concurrent runs, such as `{"key": "acme", "limit": 1}`.
        - `no_cache`: runs jobs even if their results are cached.
        - `idempotency_key`: while a run with this key is retained in the namespace, returns that run
          instead of starting one. Raises `Conflict` if it has other jobs or parameters.
        - `date`: the date that the run is for, which jobs read as `run.date`.

        The submission takes effect once, even across failovers. Raises `InvalidSpec` with all
        validation errors, `LimitExceeded`, `FileNotFoundError`, or `Conflict` with the reason
        `budget_exhausted`.
        """
        from titan.api.pipeline_commands import run_command
        from titan.sdk.jobs.packing import Project, pack
        from titan.sdk.runs import checked, digest_of

        limit, tags, rules = budget_of(budget), labels_of(labels), notify_of(notify)
        listed = await self._session.submitter.with_uploads(jobs)
        with ExitStack() as files:
            whole = (
                None if project is None or project is False else Project(Path(project), split=True)
            )
            if _is_quick(listed) and whole is None:
                packed = pack(listed)
            else:
                packed = await asyncio.to_thread(pack, listed, project=whole)
            if packed.bundle is not None:
                files.enter_context(packed.bundle)
            packed = await self._session.submitter.sealed(packed)
            spec = PipelineSpec(
                name=name,
                jobs=checked(name, packed.specs),
                parameters=as_texts(parameters),
                budget=limit,
                labels=tags,
                notify=rules,
                description=description_of(description),
                concurrency=concurrency_of(concurrency),
            )
            command = run_command(
                spec,
                run=new_run_id(),
                bundle=digest_of(packed.bundle),
                bundle_times=await self._session.blobs.times_of(packed.bundle),
                agent_run_id=agent_run_id or "",
                no_cache=no_cache,
                owner=owner(),
                date=date_of(date),
            )
            await self._session.submitter.upload(packed)
        return self._handle(await self._session.submitter.submit(command, key=idempotency_key))

    @starts_run
    async def submit_job(
        self,
        job: TitanJob,
        *,
        labels: Mapping[str, str] | None = None,
        idempotency_key: str | None = None,
        date: Day | None = None,
    ) -> AsyncRunHandle:
        """Submits one job as a run of the same name and returns the run's handle.

        `labels`, `idempotency_key` and `date` are as in `runs.submit`.
        """
        return await self.submit(
            job.id, [job], labels=labels, idempotency_key=idempotency_key, date=date
        )

    @starts_run
    async def submit_yaml(
        self,
        path: str | os.PathLike[str],
        agent_run_id: str | None = None,
        wait: bool = False,
        timeout: Duration = 300,
        *,
        parameters: Mapping[str, Parameter] | None = None,
        budget: Budget | None = None,
        labels: Mapping[str, str] | None = None,
        no_cache: bool = False,
        idempotency_key: str | None = None,
        date: Day | None = None,
    ) -> AsyncRunHandle:
        """Submits a pipeline YAML file and returns the run's handle.

            client.runs.submit_yaml("etl.yaml", parameters={"region": "eu"}, wait=True)

        `wait` blocks until the run finishes. `labels` override those in the file. `no_cache` runs
        jobs even if their results are cached. `idempotency_key` and `date` are as in `runs.submit`.

        Raises `InvalidSpec` with all validation errors, or `TimedOut` after waiting `timeout`
        seconds; the run continues.
        """
        from titan.api.pipeline_commands import run_command

        timeout = seconds_of(timeout)
        limit, tags = budget_of(budget), labels_of(labels)
        loaded = await self._session.submitter.load(path)
        now_ms = time.time_ns() // 1_000_000
        async with self._session.submitter.bundled(loaded) as (bundle, times):
            command = run_command(
                loaded.spec,
                run=new_run_id(),
                bundle=bundle,
                source_file=loaded.source.digest,
                now_ms=now_ms,
                date=date_of(date),
                bundle_times=times,
                parameters=parameters,
                budget=limit,
                labels=tags,
                agent_run_id=agent_run_id or "",
                no_cache=no_cache,
                owner=owner(),
            )
        has_default_time = command.parameters.get(SCHEDULED_TIME) == now_ms
        run = await self._session.submitter.submit(
            command, key=idempotency_key, has_default_time=has_default_time
        )
        handle = self._handle(run)
        if wait:
            await handle.wait(timeout)
        elif timeout != 300:
            warn_caller(
                "unused_setting", "timeout limits only the waiting of wait=True, not the run"
            )
        return handle

    @starts_run
    async def submit_each(
        self,
        job: TitanJob,
        items: Iterable[object] | Mapping[object, object],
        *,
        labels: Mapping[str, str] | None = None,
        project: str | os.PathLike[str] | Literal[False] | None = None,
        date: Day | None = None,
    ) -> AsyncRunHandle:
        """Submits a job array, with one copy of `job` per item, and returns the run's handle.

        The item replaces `{}` in the command, arguments or environment; without `{}`, it is the last
        argument. In a bash command, `{}` becomes one quoted argument. The copies are named `ID.1`,
        `ID.2`, …, or `ID.KEY` for a mapping. Arrays of 100,000 items are supported.
        """
        from titan.sdk.jobs.packing import Project

        items = [items] if isinstance(items, str | bytes) else items
        named = items.items() if isinstance(items, Mapping) else enumerate(items, start=1)
        whole = None if project is None or project is False else Project(Path(project))
        run = await self._session.submitter.submit_copies(
            job, named, labels=labels, project=whole, date=date
        )
        return self._handle(run)

    @starts_run
    async def submit_only(
        self,
        path: str | os.PathLike[str],
        jobs: str | Sequence[str],
        *,
        inputs_from: object | None = None,
        parameters: Mapping[str, Parameter] | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> AsyncRunHandle:
        """Submits some jobs of a pipeline YAML file as a new run and returns its handle.

        Their ancestors do not run: they take their outputs and artifacts from the run `inputs_from`,
        which also supplies the parameters that you omit. The jobs run even if their results are cached.
        Raises `Conflict` if an ancestor has no result in that run.
        """
        names = [jobs] if isinstance(jobs, str) else jobs
        run = await self._session.code.submit_only(
            path, names, str(inputs_from or ""), parameters, labels
        )
        return self._handle(run)


def _is_quick(listed: list[TitanJob]) -> bool:
    """Whether packing the jobs takes less than going to a thread: few, and without files."""
    if len(listed) > _QUICK_JOBS_MAX:
        return False
    return all(job.source is None and job.script_content is None for job in listed)
