"""Multi-node jobs: which declarations are valid. Behavior is in `titan/fsm/rules/ranks.py`."""

from __future__ import annotations

from titan.limits import NODES_MAX
from titan.spec.model import JobSpec


def problem_of(spec: JobSpec) -> str:
    """What is wrong with the job's `nodes`; "" when nothing is."""
    if spec.nodes == 1 and "nodes" not in spec.numbers:
        return ""
    if not 1 <= spec.nodes <= NODES_MAX:
        return f"nodes must be 1 to {NODES_MAX}"
    if spec.type != "run":
        return "only a job of type run can have several nodes"
    if spec.affinity:
        return "a job with several nodes cannot have affinity"
    if spec.isolation != "process" and not spec.network:
        return f"ranks in a {spec.isolation} cannot reach each other without `network: true`"
    return ""
