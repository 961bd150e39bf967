"""What each team has and waits for. Costs what there are attempts, keys and throttled lanes."""

from __future__ import annotations

from collections import Counter

from titan.api.teams import TeamView
from titan.fsm.sharing import quotas
from titan.fsm.sharing.views import waiting_for_keys
from titan.fsm.state.model import State
from titan.fsm.state.sharing import Team
from titan.ids import DEFAULT_NAMESPACE
from titan.sched.placing.throttle import team_of
from titan.sched.planner import Planner
from titan.spec.sharing import written_amounts


def teams(state: State, planner: Planner) -> tuple[TeamView, ...]:
    """Every namespace, by name."""
    used, ready, for_keys = quotas.in_use(state), _ready(planner), waiting_for_keys(state)
    for_quota: Counter[str] = Counter()
    for_rates: Counter[str] = Counter()
    for lane, limit in planner.queue.throttled_lanes():
        if limit:
            (for_quota if isinstance(limit, str) else for_rates)[team_of(lane)] += lane.size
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
    queue = planner.queue
    if queue.turns is None:
        return Counter({queue.flow[0]: len(queue)})
    return Counter({name: team.ready for name, team in queue.turns.root.children.items()})
