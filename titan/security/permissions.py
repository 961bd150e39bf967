"""Who may do what: one table for each command, query, message, HTTP route and page, and the roles.

A right is `view` (look), `submit` (start and change runs, write keys and files), `operate` (workers, pools,
budgets, services of others), `admin` (who is let in, the masters themselves). A role has its own right and
those before it. What has no row is refused, and a test goes red. `docs/security.md` shows the table.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final, NamedTuple

from titan.errors import AccessDenied
from titan.ids import DEFAULT_NAMESPACE, AttemptId, RunId, WorkerId
from titan.spec.namespaces import ALL
from titan.spec.scopes import Scopes

VIEW: Final = "view"
SUBMIT: Final = "submit"
OPERATE: Final = "operate"
ADMIN: Final = "admin"
NOBODY: Final = "nobody"  # masters and workers alone

ROLES: Final[dict[str, frozenset[str]]] = {
    "viewer": frozenset({VIEW}),
    "submitter": frozenset({VIEW, SUBMIT}),
    "operator": frozenset({VIEW, SUBMIT, OPERATE}),
    "admin": frozenset({VIEW, SUBMIT, OPERATE, ADMIN}),
}

# What code inside a job may do of a row, as its token proves; no commands of other rows.
OWN: Final = "own"  # what is its attempt's, and what all share
OWN_RUN: Final = "own_run"  # to its own run, and to those that jobs of it have submitted
START: Final = "start"  # if whoever has submitted its run may


class Row(NamedTuple):
    """Who may do a thing, whichever way it is asked for. `about` and `job_about` are for people."""

    about: str
    right: str
    job: str = ""
    job_about: str = ""
    commands: tuple[str, ...] = ()
    queries: tuple[str, ...] = ()
    messages: tuple[str, ...] = ()  # besides Write and Read, which their content decides
    routes: tuple[str, ...] = ()  # below /api/v1
    pages: tuple[str, ...] = ()  # everybody gets the page; who may not look sees nothing on it


TABLE: Final = (
    Row(
        "look at runs, jobs, what they write and leave, pipelines, schedules and triggers",
        VIEW,
        queries=(
            *("agent", "agents", "dead", "dead.count", "gate", "gates", "graph", "revisions"),
            *(
                "job",
                "job.output",
                "job.spec",
                "job.step_values",
                "job.steps",
                "jobs",
                "outputs",
                "results",
                "run",
                "runs",
            ),
            *("pipeline", "pipelines", "schedule", "schedules", "service", "services"),
            *("artifact", "artifacts", "blob", "signal.peek", "attempt.returns"),
            *("trigger", "triggers", "trigger.try", "pauses", "namespaces", "notes"),
        ),
        messages=("ExplainJob", "ReadLog", "GetBlob", "WatchRun", "Follow"),
        routes=(
            *("GET /agents", "GET /agents/{id}", "GET /dead", "GET /dead/count"),
            *("GET /gates", "GET /gates/{gate}", "GET /runs/{run}/gates/{gate}"),
            *("GET /runs", "GET /runs/{run}", "GET /runs/{run}/changes", "GET /runs/{run}/graph"),
            *("GET /runs/{run}/source", "GET /runs/{run}/jobs", "GET /runs/{run}/jobs/{job}"),
            *("GET /runs/{run}/jobs/{job}/log", "GET /runs/{run}/jobs/{job}/why"),
            *("GET /runs/{run}/jobs/{job}/output", "GET /runs/{run}/jobs/{job}/output/raw"),
            *("GET /runs/{run}/jobs/{job}/log/times", "GET /runs/{run}/log/search"),
            *("GET /runs/{run}/comparison", "GET /runs/{run}/notes"),
            "GET /runs/{run}/jobs/{job}/artifacts",
            "GET /runs/{run}/jobs/{job}/artifacts/file",
            *(
                "GET /runs/{run}/jobs/{job}/spec",
                "GET /runs/{run}/jobs/{job}/steps",
                "GET /jobs/{job}",
            ),
            *("GET /pipelines", "GET /pipelines/{name}", "GET /pipelines/{name}/source"),
            *("GET /schema/pipeline", "POST /pipelines/check", "GET /cron"),
            *("GET /schedules", "GET /schedules/{name}", "GET /services", "GET /services/{name}"),
            "GET /pauses",
            "GET /namespaces",
            *("GET /triggers", "GET /triggers/{name}", "POST /triggers/{name}/test"),
        ),
        pages=(
            *("/runs", "/runs/:run", "/dags/new", "/agents", "/dead", "/services"),
            *("/pipelines", "/pipelines/:name"),
            *("/schedules", "/schedules/new", "/schedules/:name", "/schedules/:name/edit"),
            "/triggers/:name",
        ),
    ),
    Row(
        "search runs, and look at what goes on across them",
        VIEW,
        queries=(
            *("runs.search", "jobs.search", "activity", "decisions", "timeline"),
            *("pipeline.history", "pipeline.summaries"),
        ),
        routes=(
            *("GET /search/runs", "GET /search/jobs", "GET /activity", "GET /activity/decisions"),
            *("GET /activity/timeline", "GET /activity/pipelines", "GET /pipelines/{name}/history"),
        ),
        pages=("/",),
    ),
    Row(
        "look at keys, locks and concurrency limits",
        VIEW,
        queries=("kv.get", "kv.list", "lock.claim", "locks", "limits"),
        messages=("WatchKeys",),
        routes=("GET /store", "GET /store/{key}", "GET /limits"),
        pages=("/keys",),
    ),
    Row(
        "look at masters, workers, budgets, names of secrets, channels, backups, and who did what",
        VIEW,
        queries=(
            *("authorities", "budget", "budgets", "orders", "pools", "retention"),
            *("backups", "channels", "notices", "secrets", "sign_in", "workers"),
        ),
        messages=("GetCluster", "AskFleet", "WhoAmI"),
        routes=(
            *("GET /audit", "GET /authorities", "GET /budgets", "GET /budgets/{id}"),
            *("GET /cluster", "GET /events", "GET /fleet", "GET /pools", "GET /pulse"),
            *("GET /stream", "GET /workers", "GET /session", "POST /session/pass"),
            *("GET /sign-in", "GET /secrets", "GET /channels", "GET /notices"),
            "GET /cluster/backups",
            "GET /teams",
        ),
        pages=("/cluster", "/channels", "/events", "/secrets", "/teams"),
    ),
    Row(
        "start runs and services",
        SUBMIT,
        job=START,
        job_about="if whoever submitted its run may",
        commands=("run.stage", "run.submit", "pipeline.submit", "service.deploy"),
        routes=("POST /runs", "POST /pipelines/{name}/runs", "POST /runs/{run}/redeploy"),
    ),
    Row(
        "change, cancel, signal and rerun runs",
        SUBMIT,
        job=OWN_RUN,
        job_about="its own run, and those that its jobs have submitted",
        commands=(
            *("run.add_jobs", "run.mutate", "run.cancel", "job.cancel", "job.retry"),
            *("signal.send", "service.stop", "run.pause", "note.add", "note.remove"),
        ),
        routes=(
            *("POST /runs/{run}/jobs", "POST /runs/{run}/changes", "POST /runs/{run}/cancel"),
            *("POST /runs/{run}/pause", "POST /runs/{run}/resume"),
            *("POST /runs/{run}/notes", "DELETE /runs/{run}/notes/{number}"),
            *("POST /runs/{run}/jobs/{job}/cancel", "POST /runs/{run}/jobs/{job}/retry"),
            *("POST /runs/{run}/services/{name}/stop", "POST /dead/replay"),
        ),
    ),
    Row(
        "write keys, locks and artifacts",
        SUBMIT,
        job=OWN,
        job_about="yes",
        commands=(
            *("kv.put", "kv.delete", "kv.cas", "kv.incr", "kv.sadd", "kv.srem"),
            *("lock.acquire", "lock.renew", "lock.release", "artifact.publish", "artifact.delete"),
        ),
        messages=("BlobMissing", "BlobOffset", "PutBlob"),
        routes=(
            *("PUT /store/{key}", "DELETE /store/{key}", "POST /store/{key}/incr"),
            *("POST /store/{key}/sadd", "POST /store/{key}/srem"),
        ),
    ),
    Row(
        "say what a job has put out, how far it is, what it waits for, and what it has used",
        SUBMIT,
        job=OWN,
        job_about="of itself",
        commands=(
            *(
                "attempt.output",
                "attempt.progress",
                "attempt.step",
                "checkpoint.publish",
                "effects.commit",
            ),
            *("signal.ack", "budget.spend"),
            *("attempt.lend", "attempt.recall", "attempt.suspend"),
        ),
    ),
    Row(
        "decide at gates that ask for them",
        SUBMIT,
        commands=("gate.decide",),
        routes=("POST /runs/{run}/gates/{gate}/approve", "POST /runs/{run}/gates/{gate}/reject"),
    ),
    Row(
        "save pipelines, set schedules and triggers",
        SUBMIT,
        commands=(
            *("pipeline.save", "pipeline.delete", "schedule.set", "schedule.delete"),
            *("schedule.pause", "schedule.trigger", "schedule.backfill"),
            *("trigger.set", "trigger.pause", "trigger.delete"),
        ),
        routes=(
            *("PUT /pipelines/{name}", "DELETE /pipelines/{name}"),
            *("PUT /schedules/{name}", "DELETE /schedules/{name}", "POST /schedules/{name}/run"),
            *("POST /schedules/{name}/pause", "POST /schedules/{name}/resume"),
            *("POST /schedules/{name}/backfill", "PUT /pipelines/{name}/triggers"),
            *("POST /triggers/{name}/pause", "POST /triggers/{name}/resume"),
            "DELETE /triggers/{name}",
        ),
    ),
    Row(
        "order workers and pools, pause pipelines or everything, set budgets and how long things are kept",
        OPERATE,
        commands=(
            *("worker.mode", "pool.set", "pool.remove", "launch.record"),
            *("budget.set", "retention.set", "pause.set", "namespace.remove"),
        ),
        routes=(
            "DELETE /namespaces/{name}",
            *("PUT /budgets/{id}", "POST /workers/{worker}/mode"),
            *("POST /pools/{pool}/launches", "POST /cluster/pause", "POST /cluster/resume"),
            *("POST /pipelines/{name}/pause", "POST /pipelines/{name}/resume"),
        ),
    ),
    Row(
        "set shares and quotas of teams",
        OPERATE,
        commands=("team.set", "team.remove"),
        routes=("PUT /teams/{team}", "DELETE /teams/{team}"),
    ),
    Row(
        "set and remove secrets",
        OPERATE,
        commands=("secret.remove",),
        messages=("PutSecret", "RotateSecrets"),
        routes=("PUT /secrets/{name}", "DELETE /secrets/{name}", "POST /secrets/rotate"),
    ),
    Row(
        "say where people are told what needs them",
        OPERATE,
        commands=("channel.set", "channel.remove", "channel.test"),
        routes=(
            *("PUT /channels/{name}", "DELETE /channels/{name}"),
            "POST /channels/{name}/test",
        ),
    ),
    Row(
        "let people, programs and machines in, or shut them out",
        ADMIN,
        commands=(
            *("security.token", "security.revoke_token", "security.bar", "security.user"),
            *("security.remove_user", "security.access", "security.revoke_access"),
            "security.end_sessions",
        ),
        queries=("trust",),
        messages=("PutSignIn",),
        routes=("PUT /sign-in", "DELETE /sign-in", "POST /workers/{worker}/bar"),
    ),
    Row(
        "change the masters and their authority, take and plan backups",
        ADMIN,
        commands=("authority.hurry", "backup.plan", "backup.drop"),
        messages=(
            *("AddMaster", "RemoveMaster", "TransferLeadership", "ReplaceAuthority"),
            *("TakeSnapshot", "GetSnapshot"),  # a snapshot holds everything
        ),
        routes=(
            *("POST /cluster/masters", "DELETE /cluster/masters/{address}"),
            *("POST /cluster/transfer", "POST /cluster/snapshot", "POST /authorities/rotate"),
            *("PUT /cluster/backups", "DELETE /cluster/backups"),
        ),
    ),
    Row(
        "what masters and workers tell one another",
        NOBODY,
        commands=(
            *("authority.record", "logs.keep"),
            *("sign_in.set", "sign_in.remove", "sign_in.admit"),  # by `PutSignIn`
            "trigger.take",  # a web hook proves by its signature who sends it
        ),
        messages=("BlobStored", "GetRingKeys", "KeepRingKeys"),
    ),
)

COMMANDS: Final = {name: row.right for row in TABLE for name in row.commands}
QUERIES: Final = {name: row.right for row in TABLE for name in row.queries}
MESSAGES: Final = {name: row.right for row in TABLE for name in row.messages}
ROUTES: Final = {
    name.replace(" ", " /api/v1", 1): row.right for row in TABLE for name in row.routes
}
PAGES: Final = {name: row.right for row in TABLE for name in row.pages}
JOBS: Final = {name: row.job for row in TABLE if row.job for name in row.commands}
# Rights in any one namespace are enough for these: they tell of none. A file is known by its digest alone.
ANYWHERE: Final = (
    *("GetCluster", "WhoAmI", "GetBlob", "BlobMissing", "BlobOffset", "PutBlob"),
    *("GET /api/v1/session", "POST /api/v1/session/pass", "GET /api/v1/namespaces"),
)
# Operators' orders to the whole cluster: the role in `default` decides, from whichever namespace they come.
CLUSTER_ROUTES: Final = (
    *("POST /api/v1/workers/{worker}/mode", "POST /api/v1/pools/{pool}/launches"),
    *("PUT /api/v1/teams/{team}", "DELETE /api/v1/teams/{team}"),
    *("DELETE /api/v1/namespaces/{name}", "POST /api/v1/secrets/rotate"),
)


class JobScope(NamedTuple):
    """The job that asks is this attempt. `may_submit`: whether its run's owner may."""

    attempt: AttemptId
    run: RunId
    may_submit: bool


class Principal(NamedTuple):
    """Who asks, and how that was proved: certificate, password or token; in an open cluster a claim."""

    name: str
    rights: frozenset[str]
    how: str
    groups: tuple[str, ...] = ()  # the roles in which it may decide at gates
    worker: WorkerId = WorkerId("")  # it writes for the attempts that it runs
    job: JobScope | None = None  # `name` is then who has submitted its run
    scopes: Scopes = ()  # narrows `submit`
    token: str = ""  # the id of the access token that was shown
    namespace: str = (
        DEFAULT_NAMESPACE  # where `rights` hold; those of the default one are the cluster's
    )
    namespaces: Mapping[str, frozenset[str]] = MappingProxyType({})  # its rights by namespace

    def within(self, namespace: str) -> Principal:
        """The same with the rights that it has in a namespace. An admin has the same in all."""
        if namespace == self.namespace or ADMIN in self.rights:
            return self
        rights = self.namespaces.get(namespace, self.namespaces.get(ALL, frozenset()))
        return self._replace(rights=rights, namespace=namespace)

    def anywhere(self) -> Principal:
        """The same with every right that it has in some namespace."""
        return self._replace(rights=self.rights.union(*self.namespaces.values()))

    @property
    def narrowed(self) -> tuple[tuple[str, ...], ...]:
        """The scopes, as people write them."""
        return tuple(tuple(map(str, each)) for each in self.scopes)

    @property
    def is_person(self) -> bool:
        """Or a program with a person's certificate."""
        return self.how == "certificate" and not self.worker and NOBODY not in self.rights

    def signed(self, claim: str) -> str:
        """Who asks, for the audit: as it was proved, else as `claim` says. Masters are believed."""
        return claim if self is EVERYBODY or self is MASTER else f"{self.name} ({self.how})"


EVERYBODY: Final = Principal("", ROLES["admin"], "claim")  # of a cluster that is open
MASTER: Final = Principal("master", frozenset({*ROLES["admin"], NOBODY}), "certificate")


def role_of(rights: frozenset[str]) -> str:
    """The smallest role that has all these rights; "" for none."""
    return next((name for name, given in ROLES.items() if rights and rights <= given), "")


def need(principal: Principal, right: str, *, what: str) -> None:
    """Raise `AccessDenied` unless the principal has the right."""
    if right not in principal.rights:
        role = next((name for name, rights in ROLES.items() if right in rights), "")
        if right != ADMIN and principal.namespaces.keys() - {DEFAULT_NAMESPACE}:
            role = role and f"{role} in the namespace {principal.namespace}"
        raise AccessDenied(
            f"{principal.name or 'you'} may not {what}",
            hint=f"that is for the role {role}: an admin gives it by `titan users set`"
            if role
            else "",
        )
