"""Namespaces, as a client sees them. A client works in one: see its argument `namespace`."""

from __future__ import annotations

import math

from titan.api.namespaces import ListNamespaces, NamespaceView, RemoveNamespace
from titan.api.retention import SetNamespaceRetention, size_limit
from titan.sdk.session import ClientCore


class NamespacesApi(ClientCore):
    """Which namespaces there are."""

    async def list_namespaces(self) -> list[NamespaceView]:
        """Returns the namespaces that the caller can access, with a summary of their contents."""
        return await self._read(ListNamespaces(), list[NamespaceView])

    async def remove_namespace(self, name: str) -> None:
        """Deletes an empty namespace with its share, quotas and audit log.

        Raises `NotFound`, or `Conflict` if it is in use or users, tokens, pools or workers name it.
        """
        await self._write(RemoveNamespace(name=name))

    async def _set_namespace_retention(
        self,
        name: str,
        *,
        runs: int | None = None,
        jobs: int | None = None,
        keep_s: float | None = None,
        history_s: float | None = None,
        size: int | str | None = None,
        reset: bool = False,
    ) -> None:
        """Limits the finished runs of a namespace. None leaves a limit unchanged, and 0 removes it.

        - `runs`, `jobs`: how many of the newest finished runs, and of their jobs, to keep.
        - `keep_s`: how long to keep a run, which may be longer than the cluster keeps others.
        - `history_s`: how long to keep a run's record; `keep_s` then limits only its files.
        - `size`: the total size of their files, in bytes or as a size such as `"50GB"`.
        - `reset`: remove all other limits.
        """
        await self._write(
            SetNamespaceRetention(
                name=name,
                runs_max=runs,
                jobs_max=jobs,
                keep_ms=None if keep_s is None else math.ceil(keep_s * 1000),
                history_ms=None if history_s is None else math.ceil(history_s * 1000),
                bytes_max=size_limit(size),
                reset=reset,
            )
        )
