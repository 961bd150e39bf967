"""The ranks of a multi-node job in the terminal."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from titan.cli import output

if TYPE_CHECKING:
    from titan.api.jobs import JobView
    from titan.api.states import RankRecord


def failed_rank(job: JobView) -> int:
    """The rank that ended the latest attempt by failing; 0 if none did."""
    if job.state not in ("FAILED", "DEAD"):
        return 0
    failed = (n for n, one in enumerate(job.ranks) if one.exit_code or one.cause)
    return next((n for n in failed if job.ranks[n].cause != "peer_ended"), 0)


def print_ranks(job: JobView, names: Mapping[str, str]) -> None:
    """One row for each rank of the latest attempt."""
    rows = [
        (str(rank), names.get(one.worker, one.worker), _outcome(one))
        for rank, one in enumerate(job.ranks)
    ]
    output.print_table(("#rank", "worker", "outcome"), rows, empty="")


def _outcome(rank: RankRecord) -> str:
    if rank.exit_code is None:
        return "running"
    if rank.cause == "peer_ended":
        return "stopped with the other ranks"
    return rank.cause or f"exit code {rank.exit_code}"
