"""Changing runs over HTTP, and what changed before."""

from __future__ import annotations

import asyncio
from collections.abc import Container
from typing import Final

import msgspec
from msgspec.structs import replace

from titan.api import mutations
from titan.api.mutations import (
    Add,
    AnyEdit,
    GetGraph,
    ListRevisions,
    MutateRun,
    RevisionView,
    UseCode,
)
from titan.api.paging import page_size
from titan.api.rules import Can
from titan.errors import UserError
from titan.files.text_files import text_of
from titan.ids import RunId
from titan.limits import HTTP_DECLARATION_VALUES_MAX
from titan.master.http.api import Api
from titan.master.http.declarations import jobs_to_add
from titan.master.http.derived import reads
from titan.master.http.endpoint import Call, Endpoint, Page, ReadQuery, page_of
from titan.master.http.yaml_bodies import Draft
from titan.spec import editions
from titan.spec.model import JobSpec


class GraphQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`at` is a revision, or 0 for the current one; `after` is the cursor. With `bounded`, a page also ends
    at 16 MiB. Without it, only the last page is shorter than `limit`."""

    at: int = 0
    limit: int = 1000
    bounded: bool = False
    after: str = ""
    consistent: bool = False


class GraphView(mutations.GraphView, frozen=True, kw_only=True):
    """A page of a run's graph. Pass `next` as `after` until it is null."""

    next: str | None


class Changes(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Edits to apply atomically. With `if_revision`, they apply only if the run has that revision.

    The jobs of the pipeline file in `yaml` are added after them, and may use the run's parameters.
    """

    edits: tuple[AnyEdit, ...]
    yaml: str = ""
    if_revision: int = 0
    by: str = ""
    note: str = ""


class Revised(msgspec.Struct, frozen=True):
    """The run's revision after the change."""

    revision: int


async def edit_run(api: Api, call: Call) -> Revised:
    """A job that names no `edition` has a strict shell and no retries, unless it sets those fields."""
    asked: Changes = call.body
    edits = asked.edits
    if any(isinstance(one, Add | UseCode) and one.jobs for one in edits):
        edits = await asyncio.to_thread(_with_defaults, edits, body=bytes(call.raw))
    if asked.yaml:
        edits += (
            Add(jobs=await jobs_to_add(api, RunId(call.path["run"]), Draft(yaml=asked.yaml))),
        )
    command = MutateRun(
        run=RunId(call.path["run"]),
        edits=edits,
        if_revision=asked.if_revision,
        by=asked.by,
        note=asked.note,
    )
    return Revised((await api.write(command, key=call.idempotency_key)).value)


def _with_defaults(edits: tuple[AnyEdit, ...], *, body: bytes) -> tuple[AnyEdit, ...]:
    """`JobSpec` has the defaults of the oldest stored jobs, so only the body tells what was set."""
    written = msgspec.json.decode(text_of(body))["edits"]
    return tuple(
        replace(edit, jobs=tuple(map(_declared, edit.jobs, given.get("jobs", ()))))
        if isinstance(edit, Add | UseCode)
        else edit
        for edit, given in zip(edits, written, strict=True)
    )


def _declared(job: JobSpec, given: Container[str]) -> JobSpec:
    if "edition" in given:  # a complete declaration, as `GET …/spec` returns it
        try:
            editions.read_edition(job.edition)
        except ValueError as why:
            raise UserError(f"body: job '{job.id}': edition: {why}") from None
        return job
    return replace(
        job,
        edition=editions.CURRENT,
        strict=job.strict if "strict" in given else bool(job.shell),
        retries=0 if job.type == "run" and "retries" not in given else job.retries,
    )


async def get_graph(api: Api, call: Call) -> GraphView:
    """A page of it."""
    query: GraphQuery = call.query
    run = RunId(call.path["run"])
    view: mutations.GraphView = api.read(
        GetGraph(run=run, at=query.at, limit=query.limit, after=query.after)
    )
    if call.query.bounded:
        page = page_of(view.jobs, limit=page_size(query), cursor=lambda one: one.id)
    else:  # released clients do not know `next`, and take a short page for the last
        page = Page(view.jobs, view.jobs[-1].id if len(view.jobs) == page_size(query) else None)
    return GraphView(run=view.run, revision=view.revision, jobs=page.items, next=page.next)


_RUN: Final = "/api/v1/runs/{run}"
ENDPOINTS: Final = (
    Endpoint("POST", f"{_RUN}/changes", MutateRun.rules.permission, edit_run, "Edit a run", Revised,
             body=Changes, values_max=HTTP_DECLARATION_VALUES_MAX),
    reads(f"{_RUN}/changes", ListRevisions, "List a run's revisions", list[RevisionView],
          ReadQuery),
    Endpoint("GET", f"{_RUN}/graph", Can.VIEW, get_graph, "Get a run's graph", GraphView, GraphQuery),
)  # fmt: skip
