"""Finds providers by entry point, and translates pools and launches into their arguments."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from titan.api.workers import SetPool
from titan.errors import TitanError, UserError
from titan.fsm.secrets.reserved import POOL
from titan.fsm.state.model import State
from titan.fsm.state.records import Launch, Pool
from titan.fsm.state.secrets import SecretUse
from titan.fsm.workers.pool_settings import pool_from
from titan.limits import PROVIDER_CHECK_TIMEOUT_S, PROVIDER_MESSAGE_CHARS_MAX
from titan.master.keys.secrets import Secrets
from titan.providers import PoolConfig, Provider, ProviderContext, ProviderFailed, WorkerOrder
from titan.providers.options import WORKER_ARGS, master_addresses, worker_arguments
from titan.security.permissions import ADMIN, Principal, need
from titan.spec.worker_policy import WorkerPolicy

log = logging.getLogger(__name__)

GROUP: Final = "titan.providers"
_TOKEN: Final = re.compile(r"titan-join-[\w.-]+")


class Providers:
    """The providers of one master. Each is imported when a pool first needs it."""

    def __init__(
        self,
        context: ProviderContext,
        *,
        masters: Callable[[], tuple[str, ...]] = tuple,
        token_of: Callable[[str], str] = lambda _: "",
        secrets: Secrets | None = None,
        loaded: Mapping[str, Provider] | None = None,
    ) -> None:
        self._context = context
        self._masters = masters
        self._token_of = token_of
        self._secrets = secrets
        self._loaded = dict(loaded or {})
        self._loading = asyncio.Lock()

    async def get(self, name: str) -> Provider:
        """Raises `ProviderFailed` if it is missing or broken; the next call tries again."""
        if name not in self._loaded:
            async with self._loading:
                if name not in self._loaded:
                    self._loaded[name] = await asyncio.to_thread(self._load, name)
        return self._loaded[name]

    def _load(self, name: str) -> Provider:
        from importlib import metadata  # slow

        installed = metadata.entry_points(group=GROUP)
        found = {point.value: point for point in installed if point.name == name}
        if not found:
            names = ", ".join(sorted(installed.names)) or "none"
            raise ProviderFailed(
                f"provider '{name}' is not installed on the master; it has: {names}"
            )
        if len(found) > 1:
            raise ProviderFailed(f"provider '{name}' is registered twice: {', '.join(found)}")
        try:
            provider = next(iter(found.values())).load()(self._context)
        except (Exception, SystemExit) as error:
            raise ProviderFailed(f"provider '{name}' failed to load: {describe(error)}") from None
        if not isinstance(provider, Provider):
            raise ProviderFailed(f"provider '{name}' is not a subclass of titan.providers.Provider")
        return provider

    async def close(self) -> None:
        """Closes the providers that were loaded."""
        for name, provider in self._loaded.items():
            try:
                async with asyncio.timeout(PROVIDER_CHECK_TIMEOUT_S):
                    await provider.close()
            except Exception as error:
                log.warning("provider %s failed to close: %s", name, describe(error))

    async def check(self, state: State, command: SetPool, by: Principal) -> None:
        """Raises unless the caller may set this pool and its provider accepts it."""
        pool = pool_from(command, state.pools.get(command.name))
        secret = "placeholder" if pool.secret or pool.secret_name else ""
        config = _config(state, pool, options=pool.options, policy=pool.policy, secret=secret)
        try:
            provider = await self.get(pool.provider)
            if provider.admin_only:
                what = f"set a pool of the {pool.provider} provider, which acts as a master's user"
                need(by, ADMIN, what=what)
            if WORKER_ARGS in pool.options:
                need(by, ADMIN, what=f"set a pool's {WORKER_ARGS}")
            worker_arguments(pool.options)
            async with asyncio.timeout(PROVIDER_CHECK_TIMEOUT_S):
                await provider.validate(config)
        except ProviderFailed as error:
            raise UserError(str(error), hint=error.hint) from None
        except TitanError:
            raise
        except Exception as error:
            why = f"provider '{pool.provider}' could not check the pool: {describe(error)}"
            raise UserError(why) from None

    async def config(self, state: State, pool: Pool, revision: int) -> PoolConfig:
        """The pool with the options of `revision`."""
        options = pool.old_options.get(revision, pool.options)
        secret = pool.secret
        if pool.secret_name and self._secrets is not None:
            secret = await self._secrets.of_masters(pool.secret_name, SecretUse(POOL, pool.name))
        return _config(state, pool, options=options, policy=pool.policy, secret=secret)

    def order(self, config: PoolConfig, launch: Launch) -> WorkerOrder:
        """The argument of `launch` and `end`."""
        policy = launch.policy or WorkerPolicy()
        return WorkerOrder(
            launch=launch.id,
            pool=msgspec.structs.replace(
                config, namespaces=policy.namespaces, requires_isolation=policy.requires_isolation
            ),
            masters=master_addresses(config.options) or self._masters(),
            token=self._token_of(launch.id),
        )


def _config(
    state: State,
    pool: Pool,
    *,
    options: Mapping[str, str],
    policy: WorkerPolicy | None,
    secret: str,
) -> PoolConfig:
    return PoolConfig(
        name=pool.name,
        cluster=state.cluster_id,
        options={**options, "url": pool.url} if pool.url else dict(options),
        capabilities=pool.capabilities,
        slots=pool.slots,
        resources=dict(pool.resources),
        workers_max=pool.workers_max,
        ephemeral=not pool.permanent,
        idle_ms=pool.idle_ms,
        time_limit_ms=pool.time_limit_ms,
        namespaces=() if policy is None else policy.namespaces,
        requires_isolation=policy is not None and policy.requires_isolation,
        secret=secret,
    )


def describe(error: BaseException) -> str:
    """The message of a provider's exception, with its type unless it is one of Titan's."""
    if isinstance(error, TitanError):
        return f"{error}; {error.hint}" if error.hint else str(error)
    if isinstance(error, TimeoutError):
        return "the call timed out"
    return f"{type(error).__name__}: {error}"


def redacted(message: str, config: PoolConfig | None) -> str:
    """Another system's message as one bounded line, without join tokens and the pool's secret."""
    if config is not None and config.secret:
        message = message.replace(config.secret, "***")
    line = " ".join(_TOKEN.sub("***", message).split())
    printable = "".join(char if char.isprintable() else "?" for char in line)
    return printable[:PROVIDER_MESSAGE_CHARS_MAX]
