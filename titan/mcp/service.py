"""What every tool is given: the client, and what this server lets an assistant do."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple, ParamSpec

from mcp.server.mcpserver.exceptions import ToolError

from titan.api.operations.names import Pick, resolve_run
from titan.errors import TitanError
from titan.sdk.transport import omissions

if TYPE_CHECKING:
    from titan.api.gates import GateView
    from titan.sdk import AsyncClient
    from titan.sdk.handles import AsyncRunHandle

P = ParamSpec("P")
AGENT: Final = "mcp"  # the agent run of those who name none


class Limits(NamedTuple):
    """What an assistant may not do here, whatever the credentials of this process allow."""

    is_read_only: bool = False
    may_approve: bool = True
    budget: Mapping[str, Any] | None = None  # of everything that is started through this server


class Service:
    """One cluster, as seen by the assistants of one server. Its agent run has the budget."""

    def __init__(self, client: AsyncClient, *, name: str, limits: Limits) -> None:
        self.client = client
        self.agent_run = name or AGENT
        self.limits = limits
        self.gates_seen: dict[tuple[str, str], GateView] = {}  # the last listing, by run and gate
        self._is_limited = False
        self._limiting = asyncio.Lock()

    async def gate_as_seen(self, name: str, run: str) -> GateView:
        """The gate as it was last listed. Raises `Conflict` if it is pending in several runs."""
        gate = await self.client.gates._gate_to_decide(name, run or None)
        return self.gates_seen.get((gate.run, gate.id), gate)

    async def started(
        self, start: Callable[[str], Awaitable[AsyncRunHandle]], agent_run_id: str = ""
    ) -> AsyncRunHandle:
        """Start something as a stage of the agent run, within the budget."""
        if self.limits.budget is not None:
            async with self._limiting:
                if not self._is_limited:
                    await self.client.budgets.set(agent_run_id=self.agent_run, **self.limits.budget)
                    self._is_limited = True
        return await start(self.joined(agent_run_id))

    def joined(self, agent_run_id: str) -> str:
        """The agent run of a run that asks for this one: with a budget that of the server, since another
        would have a budget of its own."""
        return self.agent_run if self.limits.budget is not None else agent_run_id or self.agent_run


class Tools:
    """A group of tools: the public methods of a subclass. Their docstrings are what the assistant reads."""

    pick = Pick.NEWEST  # which run a pipeline's name means in the arguments `run` and `run_id`

    def __init__(self, service: Service) -> None:
        self.service = service
        self.client = service.client

    def __iter__(self) -> Iterator[Callable[..., Any]]:
        own = vars(type(self)).items()
        return (getattr(self, name) for name, one in own if callable(one) and name[0] != "_")


def tool(work: Callable[P, Awaitable[str]]) -> Callable[P, Awaitable[str]]:
    """A method of `Tools` that gets full run ids. The assistant reads its refusals, and what its answer
    lacks of the history."""

    @functools.wraps(work)
    async def call(*args: P.args, **kwargs: P.kwargs) -> str:
        tools = args[0]
        assert isinstance(tools, Tools)
        try:
            for name in kwargs.keys() & {"run", "run_id"}:
                kwargs[name] = await resolve_run(
                    tools.client._session, str(kwargs[name]), pick=tools.pick
                )
            with omissions.collected() as lacks:
                text = await work(*args, **kwargs)
            return "\n".join((text, *(one for one in lacks if one not in text)))
        except (TitanError, OSError) as error:
            raise ToolError(in_words(error)) from error

    return call


def in_words(error: Exception) -> str:
    """An error for somebody who cannot look anything up."""
    problems = getattr(error, "problems", ())
    hint = getattr(error, "hint", "")
    text = "\n".join(problems) if problems else str(error)
    return f"{text}\nhint: {hint}" if hint else text
