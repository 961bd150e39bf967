"""A job that ran out of memory asks for more at its next try, when its declaration says so."""

from __future__ import annotations

import msgspec

from titan.fsm.jobs.retry_policy import decode_spec, encode_spec
from titan.fsm.runs import submitted
from titan.fsm.state.model import Job, Run, State
from titan.spec.more_memory import MEMORY
from titan.spec.version_gates import Since


def ask_for_more(state: State, run: Run, job: Job) -> int:
    """Change what the job asks of its next worker; how many MiB, 0 when that is what it had."""
    spec = decode_spec(job)
    amounts = dict(job.demand.resources)
    if spec.on_oom is None or MEMORY not in amounts:
        return 0
    more_mb = spec.on_oom.after(amounts[MEMORY])
    team = state.teams.get(run.namespace)
    if team is not None and MEMORY in team.quota and state.version >= Since.MEMORY_WITHIN_QUOTA:
        more_mb = min(more_mb, team.quota[MEMORY] // job.nodes)
    if more_mb <= amounts[MEMORY]:
        return 0
    replaced = [f"resources.{MEMORY}"]
    if state.version >= Since.SIZES and "memory" not in amounts:
        replaced.append("resources.memory")
    numbers = {name: text for name, text in spec.numbers.items() if name not in replaced}
    resources = {**spec.resources, MEMORY: more_mb}
    submitted.preserve(run, job)
    job.spec = encode_spec(msgspec.structs.replace(spec, resources=resources, numbers=numbers))
    amounts[MEMORY] = more_mb
    job.demand = job.demand._replace(resources=tuple(sorted(amounts.items())))
    return more_mb
