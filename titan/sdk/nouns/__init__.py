"""`client.runs`, `client.secrets` and the other nouns, each in the module of its name.

A verb is written once, with asyncio, and `@verb` gives it to both clients: `Runs[Asynchronous]` is
`AsyncClient.runs`, and `Runs[Blocking]` is `TitanClient.runs`. A noun's module loads on first use.
"""

from __future__ import annotations

import functools
import importlib
import inspect
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from types import MethodType
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Generic,
    ParamSpec,
    TypeAlias,
    TypeVar,
    cast,
    overload,
)

if TYPE_CHECKING:
    from titan.sdk.async_client import AsyncClient
    from titan.sdk.handles import AsyncRunHandle
    from titan.sdk.nouns.agents import Agents
    from titan.sdk.nouns.artifacts import Artifacts
    from titan.sdk.nouns.budgets import Budgets
    from titan.sdk.nouns.channels import Channels
    from titan.sdk.nouns.cluster import Cluster
    from titan.sdk.nouns.dlq import Dlq
    from titan.sdk.nouns.environments import Environments
    from titan.sdk.nouns.gates import Gates
    from titan.sdk.nouns.jobs import Jobs
    from titan.sdk.nouns.locks import Locks
    from titan.sdk.nouns.namespaces import Namespaces
    from titan.sdk.nouns.notes import Notes
    from titan.sdk.nouns.objects import Objects
    from titan.sdk.nouns.pipelines import Pipelines
    from titan.sdk.nouns.pools import Pools
    from titan.sdk.nouns.runs import Runs
    from titan.sdk.nouns.schedules import Schedules
    from titan.sdk.nouns.secrets import Secrets
    from titan.sdk.nouns.services import Services
    from titan.sdk.nouns.store import Store
    from titan.sdk.nouns.tables import Tables
    from titan.sdk.nouns.tasks import Tasks
    from titan.sdk.nouns.tokens import Tokens
    from titan.sdk.nouns.triggers import Triggers
    from titan.sdk.nouns.users import Users
    from titan.sdk.nouns.volumes import Volumes
    from titan.sdk.nouns.workers import Workers
    from titan.sdk.session import Session
    from titan.sdk.sync_base import ClientBase
    from titan.sdk.sync_client import RunHandle, TitanClient


class Asynchronous:
    """Marks the nouns of `AsyncClient`."""


class Blocking:
    """Marks the nouns of `TitanClient`."""


M = TypeVar("M")  # one of those two
P = ParamSpec("P")
T = TypeVar("T")
A = TypeVar("A")
B = TypeVar("B")
Work: TypeAlias = Coroutine[Any, Any, T]


class Noun(Generic[M]):
    """The verbs of one noun. It has no state, because each use of the attribute makes a new one.

    Inside a verb, `self` is always the noun of the asynchronous client.
    """

    def __init__(
        self, client: AsyncClient, session: Session, *, blocking: ClientBase | None = None
    ) -> None:
        self._client, self._session, self._blocking = client, session, blocking

    def _noun(self, kind: Any) -> Any:
        return kind(self._client, self._session, blocking=self._blocking)

    def _handle(self, run: str) -> AsyncRunHandle:
        from titan.sdk.handles import AsyncRunHandle

        return AsyncRunHandle(self._client, run)


class Verb(Generic[P, A, B]):
    """A public method of a noun, which returns `A` in `AsyncClient` and `B` in `TitanClient`."""

    def __init__(
        self, function: Callable[Concatenate[Any, P], A], block: Callable[[TitanClient, A], B]
    ) -> None:
        @functools.wraps(function)
        def blocking(noun: Noun[Blocking], /, *args: P.args, **kwargs: P.kwargs) -> B:
            client = cast("TitanClient", noun._blocking)
            return block(client, function(client._there()._noun(type(noun)), *args, **kwargs))

        # Whoever unwraps it, as `step` does, must not take it for asynchronous.
        vars(blocking)["__signature__"] = inspect.signature(vars(blocking).pop("__wrapped__"))
        self._function, self._blocking = function, blocking

    @overload
    def __get__(self, noun: Noun[Blocking], owner: type, /) -> Callable[P, B]: ...
    @overload
    def __get__(self, noun: Noun[Any], owner: type, /) -> Callable[P, A]: ...
    def __get__(self, noun: Noun[Any] | None, owner: type | None = None, /) -> Any:
        if noun is None:
            return self._function
        return MethodType(self._function if noun._blocking is None else self._blocking, noun)


def verb(function: Callable[Concatenate[Any, P], Work[T]]) -> Verb[P, Work[T], T]:
    """Declare a verb that `TitanClient` waits for."""
    return Verb(function, lambda client, work: client._call(work))


def starts_run(
    function: Callable[Concatenate[Any, P], Work[AsyncRunHandle]],
) -> Verb[P, Work[AsyncRunHandle], RunHandle]:
    """Declare a verb that returns a run's handle."""

    def block(client: TitanClient, work: Work[AsyncRunHandle]) -> RunHandle:
        from titan.sdk.sync_client import RunHandle

        return RunHandle(client, client._call(work).id)

    return Verb(function, block)


def streams(
    function: Callable[Concatenate[Any, P], AsyncGenerator[T, None]],
) -> Verb[P, AsyncGenerator[T, None], Iterator[T]]:
    """Declare a verb that yields items."""
    return Verb(function, lambda client, items: client._iterate(items))


def blocks_with(
    block: Callable[[TitanClient, A], B],
) -> Callable[[Callable[Concatenate[Any, P], A]], Verb[P, A, B]]:
    """Declare any other verb, with what `TitanClient` makes of its result."""
    return lambda function: Verb(function, block)


class Part(Generic[T]):
    """The attribute of a noun, which imports its class on first use. A subclass may overwrite it.

    It keeps no noun, since a reference cycle would keep a dropped client's thread alive.
    """

    def __init__(self, module: str = "") -> None:
        self._module = module

    def __set_name__(self, owner: type, name: str) -> None:
        words = name.split("_") if owner.__name__ == "Nouns" else [owner.__name__, *name.split("_")]
        self._module, self._class = self._module or name, "".join(map(str.title, words))

    @functools.cached_property
    def kind(self) -> type[Noun[Any]]:
        module = importlib.import_module(f"titan.sdk.nouns.{self._module}")
        return cast("type[Noun[Any]]", getattr(module, self._class))

    def __get__(self, holder: Any, owner: type | None = None) -> T:
        return cast("T", self if holder is None else holder._noun(self.kind))


class Nouns(Generic[M]):
    """The nouns of a client."""

    runs: Part[Runs[M]] = Part()
    jobs: Part[Jobs[M]] = Part()
    gates: Part[Gates[M]] = Part()
    tasks: Part[Tasks[M]] = Part()
    notes: Part[Notes[M]] = Part()
    dlq: Part[Dlq[M]] = Part()
    pipelines: Part[Pipelines[M]] = Part()
    schedules: Part[Schedules[M]] = Part()
    triggers: Part[Triggers[M]] = Part()
    tables: Part[Tables[M]] = Part()
    services: Part[Services[M]] = Part()
    agents: Part[Agents[M]] = Part()
    budgets: Part[Budgets[M]] = Part()
    channels: Part[Channels[M]] = Part()
    secrets: Part[Secrets[M]] = Part()
    artifacts: Part[Artifacts[M]] = Part()
    store: Part[Store[M]] = Part()
    locks: Part[Locks[M]] = Part()
    objects: Part[Objects[M]] = Part()
    volumes: Part[Volumes[M]] = Part()
    workers: Part[Workers[M]] = Part()
    pools: Part[Pools[M]] = Part()
    environments: Part[Environments[M]] = Part()
    namespaces: Part[Namespaces[M]] = Part()
    users: Part[Users[M]] = Part()
    tokens: Part[Tokens[M]] = Part()
    cluster: Part[Cluster[M]] = Part()

    if not TYPE_CHECKING:  # A type checker would accept every attribute.

        def __getattr__(self, name: str) -> Any:
            from titan.sdk.verb_suggestions import suggestion

            if verb := suggestion(name):
                kind = type(self).__name__
                text = f"{kind!r} has no method {name!r}; use client.{verb}"
                raise AttributeError(text, name=None)  # Python would add a guess of its own.
            return object.__getattribute__(self, name)


def all_nouns(holder: type = Nouns, prefix: str = "") -> dict[str, type[Noun[Any]]]:
    """Return the class of each noun, by a path such as `runs` or `cluster.ca`."""
    found = {}
    for name, part in vars(holder).items():
        if isinstance(part, Part):
            found[prefix + name] = part.kind
            found |= all_nouns(part.kind, f"{prefix}{name}.")
    return found
