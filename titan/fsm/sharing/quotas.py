"""Quotas: what the attempts of a team take together, and whether one more fits."""

from __future__ import annotations

from collections.abc import Mapping

from titan.fsm.rules.ranks import total_demand
from titan.fsm.rules.shared_slots import counted_once
from titan.fsm.state.model import Attempt, Demand, Job, Run, State
from titan.fsm.state.sharing import Team
from titan.spec import portable
from titan.spec.messages import SIZES, msg, quantity, resource_name
from titan.spec.sharing import counted, written_amounts
from titan.spec.version_gates import Since


def has_quota(state: State, namespace: str) -> bool:
    """Whether anything of the namespace is bounded."""
    team = state.teams.get(namespace)
    return team is not None and bool(team.quota)


def lacking(team: Team, demand: Demand, *, beside: Mapping[str, int] | None = None) -> str:
    """The resource of which the quota has too little left, `beside` what is about to be taken; ""
    when the demand fits."""
    for name, amount in counted(demand.resources).items():
        taken = team.used.get(name, 0) + (beside.get(name, 0) if beside else 0)
        if name in team.quota and taken + amount > team.quota[name]:
            return name
    return ""


def team_for(state: State, namespace: str, *, is_service: bool) -> Team | None:
    """The team as a job finds it. For a service what is lent counts as used: it would keep it."""
    team = state.teams.get(namespace)
    if team is None or not team.quota or not is_service:
        return team
    used = dict(team.used)
    for worker in state.workers.values():
        lenders = map(state.attempts.get, worker.lenders)  # a namespace sees only its own
        for attempt in counted_once(filter(None, lenders)):
            run = state.runs[attempt.run]
            if run.namespace == namespace and attempt.process not in worker.shared:
                add(used, run.jobs[attempt.job].demand)
    return Team(share=team.share, quota=team.quota, used=used)


def is_new_service(state: State, run: Run, job: Job) -> bool:
    """The `is_service` of `team_for`. One that starts again takes back its own quota, not a loan."""
    return job.id in run.services and not (
        job.started_ms and state.version >= Since.SERVICE_CAPACITY
    )


def why_not(state: State, run: Run, job: Job) -> str:
    """Why the quota of its team keeps the job from starting; "" when it does not."""
    team = team_for(state, run.namespace, is_service=is_new_service(state, run, job))
    demand = total_demand(job)
    name = lacking(team, demand) if team is not None and team.quota else ""
    if team is None or not name:
        return ""
    amounts = team.quota[name], team.used.get(name, 0), counted(demand.resources)[name]
    if name in SIZES and not portable.is_legacy():
        quota, taken, wanted = (quantity(n, name) for n in amounts)
        has = f"{run.namespace} is using {taken} of its {quota}"
        return f"it needs {wanted} of {resource_name(name)}, and {has}"
    (unit, most), (_, used), (_, needed) = (written_amounts({name: n}).popitem() for n in amounts)
    if needed > most:
        return f"it needs {needed} {unit}, and the quota of {run.namespace} is {most}"
    if most == 1 and unit in ("slots", "gpus", "cpus"):
        unit = unit.removesuffix("s")
    if used == most:
        return msg("{} is using all of its {} {}", run.namespace, most, unit)
    return msg(
        "{} is using {} of its {} {}, and the job needs {}", run.namespace, used, most, unit, needed
    )


def fits_again(state: State, attempt: Attempt, *, beside: Mapping[str, int] | None = None) -> bool:
    """Whether an attempt may take back what it has lent, `beside` what is about to be taken. One whose
    quota was lowered below its own needs goes on when no other attempt of its team uses that resource."""
    if attempt.process in state.workers[attempt.worker].shared:
        return True
    run = state.runs[attempt.run]
    team = state.teams.get(run.namespace)
    return team is None or all(
        taken + amount <= team.quota[name]
        for name, amount in counted(run.jobs[attempt.job].demand.resources).items()
        if name in team.quota and (taken := team.used.get(name, 0) + (beside or {}).get(name, 0))
    )


def count(state: State, attempt: Attempt, *, sign: int) -> None:
    """The attempt takes its resources (1), or gives them back or lends them (-1).

    Call it once the worker has counted that. Only the first and last calls of a process change anything.
    """
    if attempt.process and state.workers[attempt.worker].shared.get(attempt.process, 0) > max(
        sign, 0
    ):
        return
    run = state.runs[attempt.run]
    team = state.teams.get(run.namespace)
    if team is not None and team.quota:
        add(team.used, run.jobs[attempt.job].demand, sign=sign)


def add(used: dict[str, int], demand: Demand, *, sign: int = 1) -> None:
    """Add a demand to amounts, or take it off them; no zeroes stay."""
    for name, amount in counted(demand.resources).items():
        used[name] = used.get(name, 0) + sign * amount
        if not used[name]:
            del used[name]


def in_use(state: State) -> dict[str, dict[str, int]]:
    """What each namespace takes now, counted afresh from the attempts."""
    found: dict[str, dict[str, int]] = {}
    for attempt in counted_once(live for live in state.attempts.values() if live.lent is None):
        run = state.runs[attempt.run]
        add(found.setdefault(run.namespace, {}), run.jobs[attempt.job].demand)
    return found


def rebuild(state: State) -> None:
    """Derive what teams use from the attempts."""
    used = in_use(state) if state.teams else {}
    for name, team in state.teams.items():
        team.used = used.get(name, {}) if team.quota else {}
