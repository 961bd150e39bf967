"""How much waits, and for what: the ready queue by requirement, and what is not ready yet.

For people who look at the whole cluster. Costs what there are kinds of waiting jobs, not what
there are jobs; the leader asks once a second at most. Never changes the planner.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Iterable

from titan.api.fleet import Depth, Queues
from titan.api.states import JobState
from titan.api.teams import TeamView
from titan.fsm.activity.totals import Totals
from titan.fsm.sharing.views import waiting_for_keys
from titan.fsm.state.model import State
from titan.fsm.state.sharing import Team
from titan.ids import DEFAULT_NAMESPACE
from titan.limits import QUEUES_TOLD_MAX
from titan.sched.placing.throttle import team_of
from titan.sched.planner import Planner
from titan.sched.ready.lane import Lane
from titan.sched.why.explain import binding_of_lane
from titan.sched.why.survey import survey
from titan.spec.sharing import written_amounts


def depths(state: State, planner: Planner, *, namespace: str) -> Generator[None, None, list[Depth]]:
    """Return the deepest queues with jobs of the namespace. It yields between slices of a large fleet."""
    grouped: dict[tuple[str, ...], list[Lane]] = {}
    for lane in planner.queue.for_workers():
        if not state.namespaces or planner.queue.has_team(lane, namespace):
            grouped.setdefault(lane.need.requirement, []).append(lane)
    size = planner.heads.sizes()
    counted = [(sum(map(size, lanes)), tags) for tags, lanes in grouped.items()]
    counted.sort(key=lambda pair: (-pair[0], pair[1]))
    found = []
    for jobs, tags in counted[:QUEUES_TOLD_MAX]:
        deepest = max(grouped[tags], key=lambda lane: (size(lane), -lane.number))
        lane = planner.queue.lanes.get(deepest.key, deepest)
        sample = yield from survey(state, planner.fleet, lane)
        code, text = binding_of_lane(state, planner, lane, sample=sample)
        found.append(Depth(requirement=tags, jobs=jobs, code=code, text=text))
    return found


def queues(state: State, planner: Planner, *, totals: Totals, named: Iterable[Depth]) -> Queues:
    """Return what waits. Queues that are not among the `named` ones are only counted."""
    ready, told = sum(map(planner.heads.sizes(), planner.queue.for_workers())), tuple(named)
    return Queues(
        ready=ready,
        requirements=told,
        others=max(0, ready - sum(depth.jobs for depth in told)),
        held=max(0, totals.jobs[JobState.PENDING] - ready - totals.unpaid),
        unpaid=totals.unpaid,
        waiting=totals.jobs[JobState.WAITING],
        placed=len(state.attempts),
    )


# What each team has and waits for. Costs what there are keys and throttled lanes.


def teams(state: State, planner: Planner, *, totals: Totals) -> tuple[TeamView, ...]:
    """Every namespace, by name."""
    used, ready, for_keys = totals.used, _ready(planner), waiting_for_keys(state)
    for_quota: Counter[str] = Counter()
    for_rates: Counter[str] = Counter()
    size = planner.heads.sizes()
    for lane, limit in planner.queue.throttled_lanes():
        if limit:
            (for_quota if isinstance(limit, str) else for_rates)[team_of(lane)] += size(lane)
    known = dict.fromkeys((DEFAULT_NAMESPACE, *state.namespaces), Team()) | state.teams
    return tuple(
        TeamView(
            name=name,
            share=known[name].share,
            quota=written_amounts(known[name].quota),
            used=written_amounts(used.get(name, {})),
            for_workers=max(0, ready[name] - for_quota[name] - for_rates[name]),
            for_quota=for_quota[name],
            for_rates=for_rates[name],
            for_keys=for_keys[name],
        )
        for name in sorted(known)
    )


def _ready(planner: Planner) -> Counter[str]:
    queue, found = planner.queue, planner.heads.by_namespace()
    if queue.turns is None:
        return found + Counter({queue.flow[0]: len(queue)})
    return found + Counter({name: team.ready for name, team in queue.turns.root.children.items()})
