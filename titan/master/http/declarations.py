"""Declarations over HTTP: their schema, what is wrong with one, a run of one, jobs for a live run."""

from __future__ import annotations

import asyncio
from typing import Any, Final

import msgspec

from titan.api.pipeline_commands import run_command, save_command
from titan.api.rules import Can
from titan.api.runs import GetRun
from titan.api.submission import addition
from titan.errors import InvalidSpec, LimitExceeded
from titan.ids import Digest, RunId, new_run_id
from titan.master.http import submitting
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint
from titan.master.http.runs import Changed
from titan.master.http.yaml_bodies import Draft, Packed, looked_at, packed
from titan.spec.json_schema import json_schema
from titan.spec.model import Input, Scalar
from titan.spec.problems import Problem


class Check(Draft, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A declaration to look at. With `run`, its jobs are to join that run."""

    run: str = ""
    with_inputs: bool = False  # the answer has its parameters as declared, for a form


class Submit(Draft, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A declaration to run. `parameters` and `labels` go over those of the YAML."""

    parameters: dict[str, Scalar] = {}
    labels: dict[str, str] = {}
    agent_run_id: str = ""
    owner: str = ""


class Save(Draft, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A declaration to keep."""

    owner: str = ""


class Join(Draft, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Jobs for a live run: the `jobs` of the YAML, whose parents may be jobs of the run."""


class ProblemView(msgspec.Struct, frozen=True):
    """One thing that must be mended; `line` and `column` count from 1, 0 when it has no place."""

    message: str
    field: str
    line: int
    column: int


class Checked(msgspec.Struct, frozen=True, omit_defaults=True):
    """All problems at once; none of them when it can run. `notes` are on what may not be meant so."""

    problems: list[ProblemView]
    notes: list[ProblemView] = []
    inputs: dict[str, Input] = {}


class Submitted(msgspec.Struct, frozen=True):
    """The run, and the index of the log at which it is visible."""

    index: int
    run: RunId


class Saved(msgspec.Struct, frozen=True):
    """The version: the latest one's number when nothing has changed."""

    index: int
    version: int


async def schema(api: Api, call: Call) -> dict[str, Any]:
    """What a pipeline's YAML may say."""
    return json_schema()


async def check(api: Api, call: Call) -> Checked:
    """Look at a declaration; nothing is kept."""
    draft: Check = call.body
    try:
        found, noted = await asyncio.to_thread(looked_at, draft, open_world=bool(draft.run))
    except LimitExceeded as error:
        return Checked([ProblemView(str(error), "", 0, 0)])
    inputs: dict[str, Input] = {}
    if draft.with_inputs and not found:
        ready = await asyncio.to_thread(packed, draft, open_world=bool(draft.run))
        inputs = ready.loaded.spec.inputs
        if ready.bundle is not None:
            ready.bundle.close()
    return Checked(list(map(_view, found)), list(map(_view, noted)), inputs)


def _view(one: Problem) -> ProblemView:
    return ProblemView(one.message, one.field, *(one.place or (0, 0)))


async def submit(api: Api, call: Call) -> Submitted:
    """Start a run. With an `Idempotency-Key` a repeat answers the same run."""
    asked: Submit = call.body
    ready = await asyncio.to_thread(packed, asked)
    order = run_command(
        ready.loaded.spec,
        run=new_run_id(),
        bundle=await _stored(api, ready),
        parameters=asked.parameters,
        labels=asked.labels,
        agent_run_id=asked.agent_run_id,
        owner=asked.owner,
    )
    run, index = await submitting.submit(api, order, key=call.idempotency_key)
    return Submitted(index, run)


async def save(api: Api, call: Call) -> Saved:
    """Keep a pipeline under a name; its own name in the YAML does not matter."""
    asked: Save = call.body
    ready = await asyncio.to_thread(packed, asked)
    order = save_command(
        ready.loaded.spec,
        name=call.path["name"],
        bundle=await _stored(api, ready),
        owner=asked.owner,
    )
    done = await api.write(order, key=call.idempotency_key)
    return Saved(done.index, int(done.value))


async def add_jobs(api: Api, call: Call) -> Changed:
    """Add jobs to a live run, all or none."""
    run = RunId(call.path["run"])
    await api.catch_up()  # the run may have been submitted a moment ago, at another master
    api.read(GetRun(run=run))
    ready = await asyncio.to_thread(packed, call.body, open_world=True)
    bundle = await _stored(api, ready)
    jobs = ready.loaded.spec.jobs
    if not bundle and (named := [job for job in jobs if job.file]):
        raise InvalidSpec(f"job {named[0].id!r} names a file that did not come along")
    jobs = tuple(msgspec.structs.replace(job, bundle=bundle) for job in jobs)
    done = await api.write(addition(run, jobs), key=call.idempotency_key)
    return Changed(done.index)


async def _stored(api: Api, ready: Packed) -> Digest:
    if ready.bundle is None:
        return Digest("")
    with ready.bundle as bundle:
        return await submitting.store(api, bundle)


ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/schema/pipeline", Can.VIEW, schema,
             "The JSON Schema of a pipeline's YAML", dict[str, Any]),
    Endpoint("POST", "/api/v1/pipelines/check", Can.VIEW, check, "What is wrong with a pipeline",
             Checked, body=Check),
    Endpoint("PUT", "/api/v1/pipelines/{name}", Can.SAVE_PIPELINES, save, "Save a pipeline", Saved,
             body=Save),
    Endpoint("POST", "/api/v1/runs", Can.START_RUNS, submit, "Start a run", Submitted, body=Submit),
    Endpoint("POST", "/api/v1/runs/{run}/jobs", Can.CHANGE_RUNS, add_jobs,
             "Add jobs to a live run", Changed, body=Join),
)  # fmt: skip
