"""Earlier values of secrets: a deployed revision keeps those that it began with.

Otherwise a wrong value would outlive the rollback of its deploy, and break the old replicas at their
next restart. In edition 1, a replica that restarts tries the current values first, so that it recovers
from a revoked password. Deleting a secret deletes all of its values.
"""

from __future__ import annotations

from msgspec.structs import replace

from titan.fsm.secrets.uses import names_of
from titan.fsm.state import lookups
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.records import OPEN
from titan.fsm.state.secrets import EarlierValue, Secret
from titan.fsm.state.watched import read_only
from titan.ids import JobId, RunId
from titan.limits import SECRET_VERSIONS_MAX
from titan.spec.namespaces import namespace_of, plain, qualified
from titan.spec.version_gates import Since


def after_change(state: State, key: str, old: Secret) -> tuple[EarlierValue, ...]:
    """The values to keep when `old` is replaced: those that a revision runs with or can return to."""
    if state.version < Since.REVISION_SECRETS:
        return ()
    is_live = {
        run.id: found
        for run in lookups.runs_with_services(state, namespace_of(key))
        if (found := _use(run, key)) is not None
    }
    served = {run for one in old.earlier for run in one.runs}
    runs = tuple(
        run
        for run, live in is_live.items()
        if run not in served and (live or read_only(state.runs)[run].created_ms >= old.set_ms)
    )
    last = EarlierValue(
        sealed=old.sealed,
        key=old.key,
        revision=old.revision,
        runs=runs,
        first_set_ms=old.first_set_ms,
    )
    pruned = [
        replace(one, runs=tuple(run for run in one.runs if run in is_live)) for one in old.earlier
    ]
    held = {
        revisions.get(plain(key))
        for run, live in is_live.items()
        if live
        for service in read_only(state.runs)[run].services.values()
        for revisions in (service.secrets, service.healthy_secrets)
    }
    used = [one for one in (*pruned, last) if one.runs or one.revision in held]
    return tuple(
        one
        for at, one in enumerate(used)
        if at >= len(used) - SECRET_VERSIONS_MAX
        or one.revision in held
        or any(is_live[run] for run in one.runs)
    )


def _use(run: Run, key: str) -> bool | None:
    """Whether a revision of the run uses the secret now; None if it never will again."""
    if run.rollout is None or run.namespace != namespace_of(key):
        return None
    jobs = [run.jobs[name] for name in run.rollout.revisions if name in run.jobs]
    users = [job for job in jobs if plain(key) in names_of(job)]
    is_live = any(not job.state.is_over for job in users)
    return is_live if is_live or (users and not run.rollout.failure) else None


def inherit(state: State, source: Run, job: Job, *, heir: RunId) -> None:
    """A rollback gets the values of the revision that it returns to."""
    for name in names_of(job):
        if (secret := state.secrets.get(qualified(source.namespace, name))) is not None:
            secret.earlier = tuple(
                replace(one, runs=(*one.runs, heir)) if source.id in one.runs else one
                for one in secret.earlier
            )


def differ(state: State, one: Run, other: Run, name: JobId) -> bool:
    """Whether two revisions of a service get different values."""
    keys = (qualified(one.namespace, each) for each in names_of(one.jobs[name]))
    for secret in (state.secrets[key] for key in keys if key in state.secrets):
        first, second = (value_for(secret, run, run.jobs[name]) for run in (one, other))
        if first.first_set_ms != second.first_set_ms:
            return True
    return False


def forgotten(state: State, run: Run, job: Job) -> list[str]:
    """The secrets whose values for the revision are gone. None are kept for an archived run."""
    secrets = {name: state.secrets.get(qualified(run.namespace, name)) for name in names_of(job)}
    return [
        name
        for name, one in secrets.items()
        if one is not None and value_for(one, run, job) is one and one.set_ms >= run.created_ms
    ]


def choose_values(state: State, run: Run, job: Job) -> None:
    """Choose the values for a replica's new attempt: the current ones, unless they have just failed."""
    rollout = run.rollout
    if rollout is None or job.id not in run.services or state.version < Since.RESTART_SECRETS:
        return
    # A replica that a failed deploy has stopped must not return with that deploy's values.
    is_restart = bool(job.history) and job.history[-1].cause != "replaced"
    if rollout.is_strict or rollout.phase == OPEN or not is_restart:
        return
    current = {
        name: secret.revision
        for name in names_of(job)
        if (secret := state.secrets.get(qualified(run.namespace, name))) is not None
        and value_for(secret, run, job).first_set_ms != secret.first_set_ms
    }
    service = run.services[job.id]
    service.secrets = service.healthy_secrets if service.secrets == current else current


def value_for_attempt(secret: Secret, name: str, run: Run, job: Job) -> Secret | EarlierValue:
    """Return the value that the job's live attempt gets."""
    revision = run.services[job.id].secrets.get(name) if job.id in run.services else None
    chosen = (value for value in secret.values if value.revision == revision)
    return next(chosen, None) or value_for(secret, run, job)


def value_for(secret: Secret, run: Run, job: Job) -> Secret | EarlierValue:
    """Return the value that a service was deployed with, or the current one for any other job."""
    is_deployed = job.id in run.services and not run.services[job.id].ends_with_run
    return next((one for one in secret.earlier if is_deployed and run.id in one.runs), secret)
