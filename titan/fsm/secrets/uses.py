"""Jobs that use secrets: whether theirs are there for them, and noting that they got them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec

from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.secrets import reserved
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State
from titan.spec import secrets
from titan.spec.messages import msg
from titan.spec.namespaces import as_option, plain, qualified
from titan.spec.version_gates import Since


class _Named(msgspec.Struct, frozen=True, gc=False):
    """The one field of `JobSpec` that matters here."""

    secrets: dict[str, str] = {}


_decode = msgspec.msgpack.Decoder(_Named).decode
_decode_all = msgspec.msgpack.Decoder(list[_Named]).decode


def names_of(job: Job) -> tuple[str, ...]:
    """The secrets that the job refers to."""
    return secrets.names_in(_decode(job.spec).secrets) if job.features & Feature.SECRETS else ()


class DeclaredUse(NamedTuple):
    """What needs a secret. A restriction of the secret must match one of its `names`."""

    secret: str
    description: str
    names: tuple[str, ...]


def declared(state: State) -> Iterator[DeclaredUse]:
    """The secrets that the services, saved pipelines and triggers of one namespace name."""
    for service, deployed in state.services.items():
        for run in filter(None, map(state.runs.get, (deployed.current, deployed.candidate))):
            if (job := run.jobs.get(deployed.name)) is not None and not job.state.is_over:
                for name in names_of(job):
                    yield DeclaredUse(name, f"service {service}", (run.name, run.pipeline))
    for pipeline, saved in state.pipelines.items():
        for spec in _decode_all(saved.latest.jobs) if b"secrets" in saved.latest.jobs else ():
            for name in secrets.names_in(spec.secrets):
                yield DeclaredUse(name, f"pipeline {pipeline}", (pipeline,))
    for trigger, known in state.triggers.items():
        if known.spec.secret:
            yield DeclaredUse(known.spec.secret, f"trigger {trigger}", (plain(known.pipeline),))


def why_not_jobs(
    state: State,
    jobs: Iterable[Job],
    *,
    namespace: str,
    run: str,
    pipeline: str = "",
) -> Rejected | None:
    """Why a run of this name, of this saved pipeline, cannot have the jobs: a secret is missing or for
    others."""
    checked: set[str] = set()
    for job in [job for job in jobs if job.features & Feature.SECRETS]:
        for name in [name for name in names_of(job) if name not in checked]:
            if why := why_not(state, name, namespace=namespace, run=run, pipeline=pipeline):
                return Rejected("secret_unavailable", f"job '{job.id}': {why}")
            checked.add(name)
    return None


def why_not(
    state: State, name: str, *, namespace: str, run: str, pipeline: str = "", kind: str = ""
) -> str:
    """Why a run of that name cannot use the secret, with the remedy; "" when it can.

    With `kind`, `run` names one of the masters' own uses.
    """
    secret = state.secrets.get(qualified(namespace, name))
    if secret is None:
        return msg(
            "secret {} not found; set it: titan secrets set {}{}", name, name, as_option(namespace)
        )
    if secrets.is_allowed(secret.allowed, (run, pipeline)):
        if state.version < Since.RESERVED_SECRETS:
            return ""  # the leader refuses when the value is needed
        return why_reserved(state, name, namespace=namespace, names=(run, pipeline), kind=kind)
    if state.version >= Since.SECRET_HINT:
        return (
            f"the secret {name} is restricted to {', '.join(secret.allowed)}, which excludes '{run}'; "
            f"set it again with another --pipeline: titan secrets set {name}{as_option(namespace)}"
        )
    return msg(
        "the secret {} is restricted to {}, which excludes '{}'; set it again with another --for: "
        "titan secrets set {}{}",
        name,
        ", ".join(secret.allowed),
        run,
        name,
        as_option(namespace),
    )


def why_reserved(
    state: State, name: str, *, namespace: str, names: tuple[str, ...], kind: str = ""
) -> str:
    """Why a secret whose patterns admit these names is the masters' own; "" when it is not."""
    use = reserved.barring(state, qualified(namespace, name), names=names, kind=kind)
    if use is None:
        return ""
    if use == reserved.BUCKET:
        return f"the secret {name} is reserved for object storage"
    what = use.kind if use == reserved.BACKUPS else f"the {use.kind} {use.name}"
    return (
        f"the secret {name} is reserved for {what}; use another secret, or share this one with a "
        f"further --pipeline that does not match '{use.name}'"
    )


def why_not_for_backups(state: State, options: dict[str, str]) -> str:
    """Backups cannot take a secret from the jobs that have had it."""
    for name in secrets.names_in(options) if state.version >= Since.RESERVED_SECRETS else ():
        secret = state.secrets.get(name)
        if secret is None or not secret.used_ms:
            continue
        is_shared = reserved.patterns_left(secret.allowed, [reserved.BACKUPS])
        if not is_shared and reserved.BACKUPS not in reserved.uses_of(state, name):
            return (
                f"jobs use the secret {name}, and could read the backups of all namespaces with it: "
                "create a separate key for backups"
            )
    return ""


def note_use(state: State, run: Run, job: Job, *, now_ms: int) -> None:
    """The job was given to a worker. If one of its secrets is refused, it gets none."""
    names = names_of(job)
    if state.version >= Since.RESERVED_SECRETS and any(
        why_not(state, name, namespace=run.namespace, run=run.name, pipeline=run.pipeline)
        for name in names
    ):
        return
    for name in names:
        secret = state.secrets.get(qualified(run.namespace, name))
        if secret is not None and secrets.is_allowed(secret.allowed, (run.name, run.pipeline)):
            secret.used_ms, secret.used_by = now_ms, run.name or run.id
