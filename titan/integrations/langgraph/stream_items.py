"""Keeps what an unfinished call has streamed, because a resumed graph yields only its remaining items.

The items of a superstep are stored just before the checkpoint that ends it, under that checkpoint's ID.
They count only if the checkpoint exists: otherwise LangGraph runs or repeats the superstep itself.
"""

from __future__ import annotations

import io
import pickle
from collections.abc import Container
from typing import Any, Final

from titan import local_classes
from titan.integrations.langgraph.chunks import Chunks
from titan.sdk import TitanClient

_REST: Final = "rest"  # sorts after the IDs of checkpoints, which grow with time


class StreamItems:
    """The items of one call, in the keys below `prefix`."""

    def __init__(self, client: TitanClient, *, prefix: str) -> None:
        self._client, self.prefix = client, prefix
        self._unstored: list[bytes] = []

    def add(self, item: object) -> None:
        """Copy an item before its reader can change it."""
        local_classes.Pickler(data := io.BytesIO(), protocol=5).dump(item)
        self._unstored.append(data.getvalue())

    def store(self, checkpoint: str) -> None:
        """Store the items since the previous checkpoint."""
        items, self._unstored = self._unstored, []
        if items:
            chunks = self._chunks()
            reference = chunks.add(pickle.dumps(items))
            chunks.store()
            self._client.store_put(f"{self.prefix}i/{checkpoint}", reference)

    def store_rest(self) -> None:
        """Store the last items of a stream that its reader has left for another call on the thread."""
        self.store(_REST)

    def load(self, checkpoints: Container[str]) -> list[Any]:
        """Return the stored items in their order. `checkpoints` are the IDs of those that exist."""
        items: list[Any] = []
        for entry in self._client.store_list(f"{self.prefix}i/"):
            if (name := entry.key.rpartition("/")[2]) == _REST or name in checkpoints:
                items += map(pickle.loads, pickle.loads(self._chunks().read(entry.value)))  # noqa: S301 - the job's own record
        return items

    def _chunks(self) -> Chunks:
        return Chunks(self._client, f"{self.prefix}d/", known={})
