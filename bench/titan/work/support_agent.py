"""An agent that asks a model, calls a tool, and asks again. As a script, it runs many without Titan."""

import asyncio
import functools
import sys

from openai import AsyncOpenAI
from pydantic_ai import Agent
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.openai import OpenAIProvider


@functools.cache
def agent_for(url: str) -> Agent[None, str]:
    # A request that the client itself repeats would count as a repeated step.
    client = AsyncOpenAI(base_url=url, api_key="none", timeout=600, max_retries=0)

    async def look_up(number: int) -> int:
        await client.get(f"/orders/{number}", cast_to=object)
        return number

    capabilities = []
    if __name__ != "__main__":
        from titan.integrations.pydantic_ai import TitanDurability

        capabilities.append(TitanDurability())
    model = OpenAIChatModel("loopback", provider=OpenAIProvider(openai_client=client))
    return Agent(model, tools=[look_up], capabilities=capabilities)


async def answer(number: int, url: str) -> str:
    return (await agent_for(url).run(str(number))).output


async def main(url: str, first: str, end: str) -> None:
    await asyncio.gather(*(answer(number, url) for number in range(int(first), int(end))))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
