"""`client.pools`: autoscaling pools of workers."""

from __future__ import annotations

import builtins
from collections.abc import Iterable, Mapping, Sequence

from titan.api.workers import ListPools, PoolView, RemovePool, SetPool, option_texts
from titan.sdk.caller import several
from titan.sdk.listing import one_named, selected
from titan.sdk.nouns import M, Noun, verb
from titan.spec.durations import Duration, seconds_of
from titan.spec.values import resources as resources_of
from titan.spec.worker_policy import worker_policy


class Pools(Noun[M]):
    """The operations of `titan pools`."""

    @verb
    async def list(
        self, *, limit: int | None = None, tags: Iterable[str] = ()
    ) -> builtins.list[PoolView]:
        """Returns the autoscaling worker pools."""
        return selected(
            "pools list",
            await self._session.read(ListPools(), list[PoolView]),
            limit=limit,
            tags=tags,
        )

    @verb
    async def set(
        self,
        name: str,
        *,
        provider: str = "local",
        tags: Iterable[str] = (),
        slots: int = 1,
        resources: Mapping[str, float | str] | None = None,
        min: int = 0,  # noqa: A002
        max: int = 1,  # noqa: A002
        idle_timeout: Duration = 300,
        cooldown: Duration = 5,
        register_timeout: Duration = 60,
        url: str = "",
        secret_value: str = "",
        permanent: bool = False,
        secret_name: str = "",
        options: Mapping[str, str | float | Sequence[str]] | None = None,
        worker_namespaces: Iterable[str] = (),
        require_isolation: bool = False,
        time_limit: Duration = 0,
    ) -> PoolView:
        """Creates or updates an autoscaling pool.

        Omitted options are reset to their defaults.

        - `provider`: local, webhook, ssh, slurm, kubernetes or a plug-in, which checks `options`.
        - `min`, `max`: the smallest and largest number of workers.
        - `tags`, `slots`, `resources`: what each worker offers.
        - `idle_timeout`: how long a worker may be idle before it exits. With `permanent`, it stays.
        - `cooldown`: the shortest time between launches.
        - `register_timeout`: how long a new worker may take to register before its launch fails.
        - `time_limit`: each worker leaves after this time, and gets only jobs that fit.
        - `worker_namespaces`, `require_isolation`: restrict the jobs that the workers accept.
        - `url`: the address of a webhook provider. Requests are signed with `secret_value`, or with the
          cluster's secret `secret_name`.

        Returns the resulting state, as `pools.get` does.
        """
        idle_s = seconds_of(idle_timeout, "idle_timeout")
        cooldown_s = seconds_of(cooldown, "cooldown")
        register_s = seconds_of(register_timeout, "register_timeout")
        time_limit_s = seconds_of(time_limit, "time_limit")
        await self._session.write(
            SetPool(
                name=name,
                provider=provider,
                capabilities=several(tags),
                slots=slots,
                resources=resources_of(dict(resources or {})),
                workers_min=min,
                workers_max=max,
                idle_ms=int(idle_s * 1000),
                cooldown_ms=int(cooldown_s * 1000),
                register_ms=int(register_s * 1000),
                url=url,
                secret=secret_value,
                permanent=permanent,
                secret_name=secret_name,
                options=option_texts(options or {}),
                time_limit_ms=int(time_limit_s * 1000),
                policy=worker_policy(worker_namespaces, requires_isolation=require_isolation),
            )
        )
        return await self.get(name)

    @verb
    async def delete(self, name: str) -> None:
        """Deletes a pool. Its ephemeral workers finish their jobs and exit."""
        await self._session.write(RemovePool(name=name))

    @verb
    async def get(self, name: str) -> PoolView:
        """Returns one of `list`, given its name. Raises `NotFound`."""
        return one_named("pools list", await self.list(), name)
