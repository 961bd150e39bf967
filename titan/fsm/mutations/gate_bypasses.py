"""Changes of a run that would lead around a gate: only whoever could open it alone may make them.

In an open cluster names are claims, so nobody is kept from anything there. Looks at a draft of the run and
changes nothing. A gate counts as shut until it has been approved.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Final

from titan.api.states import JobState
from titan.fsm.gates.handlers import is_gate, may_decide
from titan.fsm.kernel.handlers import Stamp
from titan.fsm.kernel.outcomes import SETTLING, Rejected
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.model import Job, State
from titan.ids import JobId
from titan.limits import GRAPH_SEARCH_STEPS_MAX
from titan.spec.messages import msg
from titan.spec.version_gates import Since

if TYPE_CHECKING:
    from titan.fsm.mutations.edits import Draft

_PASSES_ON: Final = (
    "none_failed",
    "all_done",
)  # gates that open to people whatever was skipped above


def why_not_around(state: State, draft: Draft, at: Stamp, *, by: str) -> Rejected | None:
    """Return why `by`, or the job that asks, may not make this change."""
    if state.version < Since.GATE_BYPASS_CHECK or not state.trust.issuer:
        return None
    if not draft.parents and at.budget.search_left <= 0:  # in the next entry it is done
        return Rejected(SETTLING, msg("run {}: too much work for one log entry", draft.run.id))
    search = _Search(draft)
    found = (pair for pair in search.gates() if not _opens_alone(state, pair[1], at, by=by))
    name, gate = next(found, (JobId(""), None))
    at.budget.search_left -= search.steps
    if gate is None:
        return search.refusal
    held = (
        f"job '{name}' waits for the gate '{gate.id}'" if name != gate.id else f"'{name}' is a gate"
    )
    return Rejected("gate_holds", f"{held}, and {_who(gate, by, at)}")


def _opens_alone(state: State, gate: Job, at: Stamp, *, by: str) -> bool:
    spec, user = decode_spec(gate), state.trust.users.get(by)
    if at.attempt or user is None or spec.approvers.count > 1:
        return False
    return any(may_decide(spec, by=by, role=role) for role in user.groups or ("",))


def _who(gate: Job, by: str, at: Stamp) -> str:
    wanted = decode_spec(gate).approvers.count
    if at.attempt:
        return msg("a job cannot approve a gate")
    if wanted > 1:
        return msg("it requires {} approvals", wanted)
    return msg("{} is not allowed to approve it", by or "who asks")


class _Search:
    """Goes along the graph from what is changed, as far as one entry may."""

    def __init__(self, draft: Draft) -> None:
        self._jobs = draft.run.jobs
        self._draft = draft
        self.steps = 0
        self.refusal: Rejected | None = None  # it was too much to look at

    def gates(self) -> Iterator[tuple[JobId, Job]]:
        """Yield each closed gate that the change bypasses, with the job that it holds."""
        draft = self._draft
        skipped = [*draft.having("skip"), *draft.having("remove")]
        for name in skipped:
            if _is_shut(self._jobs[name]):
                yield name, self._jobs[name]
        for name, above in self._along(draft.parents, lambda job: job.parents):
            if _is_shut(above):
                yield name, above
        for name, below in self._along(skipped, lambda job: job.children):
            if _is_shut(below) and below.trigger not in _PASSES_ON:
                for _, held in self._along([below.id], lambda job: job.children):
                    if held.trigger == "none_failed":  # it would run below a gate that was skipped
                        yield name, below

    def _along(
        self, starts: Iterable[JobId], following: Callable[[Job], Iterable[JobId]]
    ) -> Iterator[tuple[JobId, Job]]:
        """Yield all reachable jobs, each with the start from which it was reached."""
        origin = {name: name for name in starts}
        queue = list(origin)
        for name in queue:
            for other in following(self._jobs[name]):
                self.steps += 1
                if self.steps > GRAPH_SEARCH_STEPS_MAX:
                    self.refusal = Rejected("too_large", "the graph around these jobs is too large")
                    return
                if other not in origin:
                    origin[other] = origin[name]
                    queue.append(other)
                    yield origin[other], self._jobs[other]


def _is_shut(job: Job) -> bool:
    return job.state is not JobState.COMPLETED and is_gate(job)
