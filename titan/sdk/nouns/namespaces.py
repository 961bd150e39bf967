"""`client.namespaces`: namespaces with their shares, quotas and retention."""

from __future__ import annotations

import builtins
import math
from collections.abc import Mapping

import msgspec

from titan.api.fleet import FleetStatus
from titan.api.namespaces import ListNamespaces, NamespaceView, RemoveNamespace
from titan.api.retention import SetNamespaceRetention, size_limit
from titan.api.teams import LimitsView, ListLimits, RemoveTeam, TeamView, team_command
from titan.common.user_log import warn_caller
from titan.sdk.listing import one_named, selected
from titan.sdk.nouns import M, Noun, verb
from titan.spec.durations import Duration, seconds_of
from titan.spec.foreign_words import own_resource
from titan.wire.messages import AskFleet, FleetSeen


class Namespaces(Noun[M]):
    """The operations of `titan namespaces`."""

    @verb
    async def list(self, *, limit: int | None = None) -> builtins.list[NamespaceView]:
        """Returns the namespaces that the caller can access, with a summary of their contents."""
        return selected(
            "namespaces list",
            await self._session.read(ListNamespaces(), list[NamespaceView]),
            limit=limit,
        )

    @verb
    async def set(
        self,
        name: str,
        *,
        share: int | None = None,
        quotas: Mapping[str, float | str] | str | None = None,
    ) -> NamespaceView | None:
        """Sets the fair-share weight and quotas of the namespace `name`.

        Quotas such as `{"gpus": 8, "memory": "4GiB"}` replace the existing ones. None leaves a
        setting unchanged. Raises `UserError` for invalid values.

        Returns the resulting state, as `namespaces.get` does.
        It is None if you have no permissions in it.
        """
        command = team_command(name, share=share, quota=quotas)
        for warning in filter(None, map(own_resource, command.quota or ())):
            warn_caller("unused_setting", f"quotas: {warning}")
        await self._session.write(command)
        return {one.name: one for one in await self.list()}.get(name)

    @verb
    async def delete(self, name: str) -> None:
        """Deletes an empty namespace with its share, quotas and audit log.

        Raises `NotFound`, or `Conflict` if it is in use or users, tokens, pools or workers name it.
        """
        await self._session.write(RemoveNamespace(name=name))

    @verb
    async def reset(self, name: str) -> bool:
        """Resets a namespace to a share of 1 and no quotas. Returns whether it had custom settings."""
        return bool(await self._session.write(RemoveTeam(name=name)))

    @verb
    async def usage(self) -> builtins.list[TeamView]:
        """Returns each namespace's share, quotas, usage and queued work, at most one second old."""
        answer = await self._session.ask(AskFleet(), FleetSeen)
        return list(msgspec.msgpack.decode(answer.fleet, type=FleetStatus).teams)

    @verb
    async def limits(self) -> LimitsView:
        """Returns this namespace's concurrency keys and rate limits in use, with holders and waiters."""
        return await self._session.read(ListLimits(), LimitsView)

    @verb
    async def set_retention(
        self,
        name: str,
        *,
        runs: int | None = None,
        jobs: int | None = None,
        for_: Duration | None = None,
        records_for: Duration | None = None,
        size: int | str | None = None,
        reset: bool = False,
    ) -> None:
        """Limits the finished runs of a namespace. None leaves a limit unchanged, and 0 removes it.

        - `runs`, `jobs`: how many of the newest finished runs, and of their jobs, to keep.
        - `for_`: how long to keep a run, which may be longer than the cluster keeps others.
        - `records_for`: how long to keep a run's record; `for_` then limits only its files.
        - `size`: the total size of their files, in bytes or as a size such as `"50GB"`.
        - `reset`: remove all other limits.
        """
        keep_s = seconds_of(for_, "for_")
        history_s = seconds_of(records_for, "records_for")
        await self._session.write(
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

    @verb
    async def get(self, name: str) -> NamespaceView:
        """Returns one of `list`, given its name. Raises `NotFound`."""
        return one_named("namespaces list", await self.list(), name)
