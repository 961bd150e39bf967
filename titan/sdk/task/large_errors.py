"""Storing the exception of a call as a blob, when it is too large for the cluster's state."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

from titan.errors import TitanError
from titan.ids import Digest
from titan.sdk.task.context import current

if TYPE_CHECKING:
    from titan.sdk.task.async_context import AsyncTaskContext


def store_error(data: bytes) -> str:
    """Returns its digest; "" if the cluster does not take it."""
    try:
        task = current()
        return task._call(_store(task._there(), data))
    except (TitanError, OSError):
        return ""


async def _store(task: AsyncTaskContext, data: bytes) -> str:
    data = (await task.steps.secrets()).blanked(data)
    digest = Digest(hashlib.sha256(data).hexdigest())
    await task._cluster.put({digest: data})
    return digest
