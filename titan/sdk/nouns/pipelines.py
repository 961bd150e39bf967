"""`client.pipelines`: saving a pipeline under a name, and starting it by that name."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack
from typing import Any

from msgspec.structs import asdict, replace

from titan.api.nouns import pipelines
from titan.api.operations.arguments import date_of, values
from titan.api.operations.verbs import M, verb
from titan.api.pipeline_changes import ApplyPipelineChanges
from titan.api.pipeline_commands import check_count, save_command
from titan.api.pipelines import (
    GetPipeline,
    PipelineView,
    SavePipeline,
    SubmitSaved,
)
from titan.api.runs import ListRuns, RunView
from titan.common.user_log import warn, warn_caller
from titan.errors import InvalidSpec, UserError
from titan.ids import Digest, new_run_id
from titan.sdk.caller import (
    Budget,
    budget_of,
    concurrency_of,
    description_of,
    labels_of,
    notify_of,
    owner,
)
from titan.sdk.graph.pipeline import Pipeline
from titan.sdk.handles import AsyncRunHandle
from titan.sdk.idempotency import submit_once
from titan.sdk.jobs.job import TitanJob
from titan.sdk.jobs.packing import pack
from titan.sdk.nouns import Noun, starts_run
from titan.sdk.runs import checked, digest_of
from titan.sdk.setup_check import check_setups
from titan.sdk.transport import omissions
from titan.sdk.user_code import main_guard
from titan.spec.call_marks import EACH_RUN
from titan.spec.dates import Day, Parameter
from titan.spec.durations import Duration, seconds_of
from titan.spec.inputs import declared, read_value, undeclared_among
from titan.spec.model import GitSource, Input, PipelineSpec


class Pipelines(Noun[M], pipelines.Pipelines[M]):
    """The operations of `titan pipelines`."""

    @starts_run
    async def run(
        self,
        name: str,
        version: int | None = None,
        parameters: Mapping[str, Parameter] | None = None,
        wait: bool = False,
        timeout: Duration = 300,
        *,
        agent_run_id: str | None = None,
        budget: Budget | None = None,
        labels: Mapping[str, str] | None = None,
        no_cache: bool = False,
        idempotency_key: str | None = None,
        date: Day | None = None,
    ) -> AsyncRunHandle:
        """Runs a saved pipeline, by default its latest version, and returns the run's handle.

            client.pipelines.run("etl", parameters={"region": "eu"}, wait=True)

        `wait` blocks until the run finishes. `labels` override the saved labels. `no_cache` runs jobs
        even if their results are cached. `idempotency_key` and `date` are as in `runs.submit`.

        Raises `NotFound`, `InvalidSpec` for invalid parameters, or `TimedOut` after waiting `timeout`
        seconds; the run continues.
        """
        timeout = seconds_of(timeout)
        main_guard.refuse_while_importing()
        run = new_run_id()
        command = SubmitSaved(
            run=run,
            date=date_of(date),
            name=name,
            version=version or 0,
            parameters=values(parameters, what="parameters"),
            agent_run_id=agent_run_id or "",
            no_cache=no_cache,
            owner=owner(),
            budget=budget_of(budget),
            labels=labels_of(labels),
        )
        handle = self._handle(
            await submit_once(self._session, command, key=idempotency_key, send=self._session.write)
        )
        if wait:
            await handle.wait(timeout)
        elif timeout != 300:
            warn_caller(
                "unused_setting", "timeout limits only the waiting of wait=True, not the run"
            )
        return handle

    @verb
    async def set(
        self,
        name: str,
        jobs: Iterable[TitanJob] | str | os.PathLike[str] | Callable[..., Any] | Pipeline,
        *,
        parameters: Mapping[str, Any] | None = None,
        budget: Budget | None = None,
        labels: Mapping[str, str] | None = None,
        notify: Mapping[str, Any] | None = None,
        description: str = "",
        source: GitSource | None = None,
        concurrency: int | str | Mapping[str, Any] | Sequence[Any] | None = None,
        base_version: int | None = None,
    ) -> int:
        """Saves a pipeline and its files, given a task, a `pipeline`, jobs or the path of a YAML file.

        A task's signature gives the pipeline's parameters, and its docstring the description. Its
        `setup` runs on a worker first; if that fails, nothing is saved and this raises `Conflict`.

        - `parameters`: maps names to defaults or to `{type, default, required, choices, help}`.
          Merged with those of the file or task.
        - `labels`: labels for its runs, which override those in the file.
        - `notify`: notification rules such as `{"failed": "ops"}`, which replace those in the file.
        - `source`: the file in a Git repository that the pipeline comes from.
        - `description`: what the pipeline does, for people.
        - `concurrency`: limits its concurrent runs.
        - `base_version`: raises `Conflict` unless this is the latest version; 0 means that none may
          exist.

        Returns the new version, or the latest version if nothing changed. Raises `InvalidSpec` with
        all validation errors, `LimitExceeded` or `FileNotFoundError`.
        """
        wanted, limit, tags = _declared(parameters or {}), budget_of(budget), labels_of(labels)
        rules = notify_of(notify)
        if callable(jobs) or isinstance(jobs, Pipeline):
            graph, own = _graph_of(jobs)
            check_count(name, len(graph.nodes))
            if own is not None:
                wanted = _with_signature(own, wanted, parameters or {})
            about = description_of(description or graph.description)
            specs, bundle, times = await self._session.calls.store_graph(graph, program=EACH_RUN)
            spec = PipelineSpec(
                name=name,
                jobs=specs,
                inputs=wanted,
                description=about,
                signature=graph._signature,
                labels=graph._labels,
                budget=graph._budget,
            )
            command = save_command(
                await asyncio.to_thread(_without_sealed, spec, own, graph) if own else spec,
                name=name,
                bundle=bundle,
                bundle_times=times,
                budget=limit,
                labels=tags,
                notify=rules,
                concurrency=concurrency_of(concurrency),
                owner=owner(),
                source=source,
            )
            version = await self._save(command, base_version)
            self._session.calls.saved_nodes[name] = version, list(graph)
            return version
        if isinstance(jobs, str | os.PathLike):
            loaded = await self._session.submitter.load(jobs)
            check_count(name, len(loaded.spec.jobs))
            wanted = _with_file(loaded.spec, wanted, parameters or {})
            if loaded.spec.schedule is not None or loaded.spec.triggers:
                warn("unused_setting", f"saving does not apply the schedule and triggers of {jobs}")
            # An edit of the file's text would lose these.
            is_overridden = wanted or limit or rules or concurrency or description
            about = description_of(description) or loaded.spec.description
            async with self._session.submitter.bundled(loaded) as (bundle, times):
                command = save_command(
                    replace(loaded.spec, description=about),
                    name=name,
                    bundle=bundle,
                    source_file=Digest("") if is_overridden else loaded.source.digest,
                    bundle_times=times,
                    inputs=wanted,
                    budget=limit,
                    labels=tags,
                    notify=rules,
                    concurrency=concurrency_of(concurrency),
                    owner=owner(),
                    source=source,
                )
            return await self._save(command, base_version)
        listed = await self._session.submitter.with_uploads(jobs)
        with ExitStack() as files:
            packed = await asyncio.to_thread(pack, listed)
            if packed.bundle is not None:
                files.enter_context(packed.bundle)
            packed = await self._session.submitter.sealed(packed)
            spec = PipelineSpec(
                name=name,
                jobs=checked(name, packed.specs),
                inputs=wanted,
                budget=limit,
                labels=tags,
                notify=rules,
                description=description_of(description),
                concurrency=concurrency_of(concurrency),
                undeclared=undeclared_among(parameters or {}, wanted),
            )
            command = save_command(
                spec, name=name, bundle=digest_of(packed.bundle), owner=owner(), source=source
            )
            await self._session.submitter.upload(packed)
        return await self._save(command, base_version)

    @verb
    async def save(
        self,
        file: str | os.PathLike[str],
        *,
        name: str = "",
        labels: Mapping[str, str] | None = None,
        base_version: int | None = None,
    ) -> int:
        """Saves a YAML file, by default under the name in it. Returns the version. See `pipelines.set`."""
        from titan.pipeline_file.loader import load_pipeline

        name = name or (await asyncio.to_thread(load_pipeline, file)).spec.name
        return await self.set(name, file, labels=labels, base_version=base_version)

    @verb
    async def pause(self, name: str, *, reason: str = "") -> bool:
        """Pauses all runs of a pipeline, also future ones. Running jobs continue. Returns True.

        Raises `NotFound` unless a saved pipeline or a run has this name.
        """
        await self._need_pipeline(name)
        return await self._client.runs.pause(pipeline=name, reason=reason)

    @verb
    async def resume(self, name: str, *, reason: str = "") -> bool:
        """Removes a pipeline's pause. Returns whether it was paused. Raises `NotFound`."""
        await self._need_pipeline(name)
        return await self._client.runs.resume(pipeline=name, reason=reason)

    async def _save(self, command: SavePipeline, base_version: int | None) -> int:
        await check_setups(self._session, [command])
        if base_version is None:
            return int(await self._session.write(command))
        bases = {command.name: base_version}
        change = ApplyPipelineChanges(steps=(command,), base_versions=bases, owner=command.owner)
        return int((await self._session.write(change))[0])

    async def _need_pipeline(self, name: str) -> None:
        """Raises `NotFound` unless a pause, a run or a saved pipeline has this name."""
        pauses = await self._client.runs.pauses()
        with omissions.said_once(with_deleted=False):
            runs = await self._session.read(ListRuns(name=name, limit=1), list[RunView])
        if not name or not (runs or any(one.pipeline == name for one in pauses)):
            await self._session.read(GetPipeline(name=name), PipelineView)


def _graph_of(given: Callable[..., Any] | Pipeline) -> tuple[Pipeline, dict[str, Input] | None]:
    """The graph to save, and for a task the parameters of its signature."""
    from titan.sdk.graph import frozen_parts
    from titan.sdk.graph.entry import entry_graph

    graph, own = (given, None) if isinstance(given, Pipeline) else entry_graph(given)
    main_guard.refuse_while_importing()
    frozen_parts.check(graph)
    if graph.idempotency_key(None) is not None:
        raise UserError("an idempotency key names one run", hint="give it to client.pipelines.run")
    return graph, own


def _without_sealed(spec: PipelineSpec, own: dict[str, Input], graph: Pipeline) -> PipelineSpec:
    from titan.pipeline_file.sealed_defaults import without_sealed_defaults
    from titan.sdk.graph.live_project import live_project
    from titan.sdk.graph.project_layout import layout_of_graph

    private = live_project(layout).now().private if (layout := layout_of_graph(graph)) else ()
    sealed = [one.source for one in private if isinstance(one.source, bytes)]
    return without_sealed_defaults(spec, own.items(), sealed=sealed)


def _with_signature(
    own: dict[str, Input], wanted: dict[str, Input], given: Mapping[str, Any]
) -> dict[str, Input]:
    """A mere value sets the default of one of the task's parameters, which keeps its type."""
    found, wrong = own | wanted, []
    for name, one in wanted.items():
        default, why = read_value(own[name], one.default) if name in own else (None, "")
        if why or name not in own:
            wrong.append(f"parameters.{name}: {why or 'the task has no such parameter'}")
        elif not isinstance(given[name], Mapping | Input):
            found[name] = (
                own[name]
                if default is None
                else replace(own[name], default=default, required=False)
            )
    if wrong:
        raise InvalidSpec(problems=tuple(wrong))
    return found


def _with_file(
    spec: PipelineSpec, wanted: dict[str, Input], given: Mapping[str, Any]
) -> dict[str, Input]:
    """What is given changes only those parts of the file's declaration that it names."""
    merged: dict[str, Any] = dict(wanted)
    for name, value in given.items():
        own = spec.inputs.get(name)
        if own is None or isinstance(value, Input):
            continue
        if not own.choices and (name in spec.undeclared or own.type == "any"):
            continue  # the file has a mere default
        if not isinstance(value, Mapping):
            merged[name] = asdict(own) | ({} if value is None else {"default": value})
        elif "type" not in value or wanted[name].type == own.type:
            no_default = {"default": None} if value.get("required") else {}
            merged[name] = {**asdict(own), **no_default, **value}
    return _declared(merged)


def _declared(parameters: Mapping[str, Any]) -> dict[str, Input]:
    found, wrong = declared(parameters, plain=True)
    if wrong:
        raise InvalidSpec(problems=tuple(f"parameters.{one}" for one in wrong))
    return found
