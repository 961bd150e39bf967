"""Multi-node jobs have one `Attempt` per rank, each on its own worker. See `jobs/attempts.py`.

The ranks of a try have consecutive ids and share a number and a fence. Rank 0 stands for the job: it is
`Job.live`, holds the rendezvous port, records how the other ranks end, and supplies the output.
Its success is accepted last. Any other end of any rank ends all of them. The leader merges the artifacts
of all ranks into the report that ends the job's attempt (`titan/master/leader/rank_reports.py`).
"""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.states import AttemptRecord, RankRecord
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.state.model import Attempt, Demand, Job, State
from titan.fsm.state.records import RankCheckpoint
from titan.ids import AttemptId
from titan.spec.messages import amount_of

PEER_ENDED: Final = "peer_ended"  # the cause of a rank that was stopped because another one ended
RANKS_RUNNING: Final = Rejected("ranks_running", "rank 0 completes after all other ranks")


def is_rank(attempt: Attempt) -> bool:
    """Return whether the attempt belongs to a multi-node job."""
    return bool(attempt.rank or attempt.ranks)


def first_of(state: State, attempt: Attempt) -> Attempt:
    """Return rank 0, which is live as long as any rank is."""
    return state.attempts[AttemptId(attempt.id - attempt.rank)]


def peers_of(state: State, attempt: Attempt) -> list[Attempt]:
    """Return the other live ranks, in order."""
    first = first_of(state, attempt)
    return [
        state.attempts[AttemptId(first.id + rank)]
        for rank, record in enumerate(first.ranks)
        if record.exit_code is None and rank != attempt.rank
    ]


def has_offline_peer(state: State, attempt: Attempt) -> bool:
    """Return whether the worker of another live rank is disconnected."""
    return any(not state.workers[peer.worker].online for peer in peers_of(state, attempt))


def checkpoints_of(state: State, attempt: Attempt) -> dict[int, RankCheckpoint]:
    """Return what the ranks other than 0 have saved themselves."""
    checkpoint = state.checkpoints.get(attempt.run, {}).get(attempt.job)
    return {} if checkpoint is None else checkpoint.ranks


def note_end(
    first: Attempt, rank: int, *, exit_code: int, cause: str, log_bytes: int = 0, remark: str = ""
) -> None:
    """Record in rank 0 how a rank has ended."""
    records = list(first.ranks)
    records[rank] = RankRecord(records[rank].worker, exit_code, cause, log_bytes, remark)
    first.ranks = tuple(records)


def with_remarks(first: Attempt, own: str) -> str:
    """Return the remark on a completed job: that of rank 0, and the first one of another rank."""
    others = [f"rank {rank}: {one.remark}" for rank, one in enumerate(first.ranks) if one.remark]
    return "; ".join(filter(None, [own, *others[:1]]))


def record_of(job: Job, attempt: AttemptId) -> AttemptRecord | None:
    """Return how an attempt in the job's history ended; for a rank, its own part."""
    for record in job.history:
        rank = attempt - record.attempt
        if 0 <= rank < len(record.ranks):
            own = record.ranks[rank]
            fields = msgspec.structs.asdict(own)
            return msgspec.structs.replace(
                record, attempt=attempt, detail=fields.pop("remark"), **fields
            )
        if not rank:
            return record
    return None


def current(state: State, job: Job) -> tuple[RankRecord, ...]:
    """Return the ranks of the job's latest try; none for a job on one worker."""
    if job.live:
        return state.attempts[job.live].ranks
    return job.history[-1].ranks if job.history else ()


def total_demand(job: Job) -> Demand:
    """Return what all ranks take together, which is what a quota counts."""
    return job.demand if job.nodes == 1 else scaled(job.demand, job.nodes)


def scaled(demand: Demand, nodes: int) -> Demand:
    """Return the demand of that many ranks."""
    return Demand(demand.requirement, tuple([(name, n * nodes) for name, n in demand.resources]))


def too_few_words(demand: Demand, *, nodes: int, found: int) -> str:
    """Return the reason of a job for which too few workers would do even if they were idle."""
    amounts = [
        amount_of(n, name) for name, n in demand.resources if n and (name, n) != ("slots", 1)
    ]
    each = ", ".join((" and ".join(demand.requirement), *amounts))
    return f"needs {nodes} workers with {each}, but the cluster has {found or 'none'}"
