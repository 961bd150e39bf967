"""Runs and their jobs over HTTP."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.filters import state_named
from titan.api.jobs import GetJobSpec, JobView, ListJobs
from titan.api.nouns.gates import Gates
from titan.api.nouns.jobs import Jobs
from titan.api.rules import Can
from titan.api.states import JobState
from titan.ids import RunId
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint, Page, ReadQuery
from titan.master.http.operations import endpoint_of
from titan.sched.explain_types import Why
from titan.spec.model import JobSpec
from titan.wire.messages import ExplainJob, JobExplained


class JobsQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`state` is one exact state or several, such as `failed,dead`; `after` is the cursor."""

    limit: int = 1000
    after: str = ""
    state: str = ""
    consistent: bool = False


class JobsPage(Page[JobView], frozen=True):
    """A page of jobs. `note` is set if `state=failed` leaves out `DEAD` jobs."""

    note: str = ""


async def list_jobs(api: Api, call: Call) -> JobsPage:
    """In the order of submission."""
    query: JobsQuery = call.query
    run = RunId(call.path["run"])
    words = query.state.split(",") if query.state else []
    state = ",".join(state_named(word or ",", JobState) for word in words)
    items, cursor = api.page(ListJobs(run=run, limit=query.limit, after=query.after, state=state))
    # Programs rely on the exact state, while people mean both.
    if state == JobState.FAILED and api.read(ListJobs(run=run, limit=1, state=JobState.DEAD.value)):
        return JobsPage(items, cursor, "the run also has DEAD jobs; use state=failed,dead")
    return JobsPage(items, cursor)


async def get_spec(api: Api, call: Call) -> JobSpec:
    """What the job was declared to be."""
    run, job = call.job
    spec: JobSpec = api.read(GetJobSpec(run=run, job=job))
    return await api.reads.shown(spec, api.caller, run=run, job=job, namespace=api.namespace)


async def why(api: Api, call: Call) -> Why:
    """The leader's planner is asked, so this is as fresh as a consistent read."""
    question = ExplainJob(job=call.path["job"], run=RunId(call.path["run"]))
    answer = await api.gateway.ask(api.admitted(question), JobExplained)
    return msgspec.msgpack.decode(answer.why, type=Why)


_JOB: Final = "/api/v1/runs/{run}/jobs/{job}"
ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/runs/{run}/jobs", Can.VIEW, list_jobs, "List a run's jobs", JobsPage,
             JobsQuery),
    Endpoint("GET", f"{_JOB}/spec", Can.VIEW, get_spec, "Get a job's definition", JobSpec, ReadQuery),
    Endpoint("GET", f"{_JOB}/why", Can.VIEW, why, "Explain why a job is not running", Why),
    endpoint_of(Jobs.get, route="GET /jobs/{job}", given={"run": None},
                about="Get a job from the newest run that has it"),
    endpoint_of(Gates.get, route="GET /gates/{gate}", given={"run": None},
                about="Get a pending gate from the newest run that has it"),
)  # fmt: skip
