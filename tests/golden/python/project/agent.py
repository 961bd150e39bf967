"""A pydantic-ai agent that is killed in its third tool call."""

from pathlib import Path

from pydantic_ai import Agent, RunContext
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel
from shop import effect, interrupt

from titan.integrations.pydantic_ai import TitanDurability
from titan.sdk import current

SQUARES = []


def respond(messages, _info):
    turn = len(messages) // 2
    effect(f"request {turn}")
    call = ToolCallPart("note", {"number": turn}, f"call-{turn}")
    return ModelResponse([call if turn < 3 else TextPart("done")])


agent = Agent(FunctionModel(respond), name="notes", capabilities=[TitanDurability(strict=True)])


@agent.tool
def note(context: RunContext[list], number: int) -> int:
    if number == 2:
        interrupt()
    effect(f"tool {number}")
    context.deps.append(number)
    SQUARES.append(number**2)
    with Path("notes.txt").open("a") as file:
        file.write(str(number))
    return number


numbers = []
answer = agent.run_sync("Take notes.", deps=numbers).output
current().set_output([answer, numbers, SQUARES, Path("notes.txt").read_text()])
