"""Tracks the failed calls whose errors nothing has asked for. They fail their step or their task."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from titan.common.singletons import of_attempt

if TYPE_CHECKING:
    from titan.sdk.futures.future import JobFuture

unseen_failures: dict[JobFuture[Any], None] = {}


async def finish_step(futures: Sequence[JobFuture[Any]]) -> None:
    """Wait for the calls of a step, which a replay will not submit again, and raise an unseen error."""
    for future in futures:
        await future._ended()
    unseen = [future for future in futures if future in of_attempt(unseen_failures)]
    for future in unseen:
        future.exception()
    raise_first(unseen)


def raise_first(unseen: Sequence[JobFuture[Any]]) -> None:
    if unseen and (error := unseen[0]._failure()) is not None:
        error.add_note(f"raised by {unseen[0].job_id}; nothing asked for the result of that call")
        raise error
