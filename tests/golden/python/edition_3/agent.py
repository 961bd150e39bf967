"""A pydantic-ai agent that is killed in its third tool call."""

from pydantic_ai import Agent, RunContext
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel
from shop import effect, interrupt

from titan.integrations.pydantic_ai import TitanDurability
from titan.sdk import current


def respond(messages, _info):
    turn = len(messages) // 2
    effect(f"request {turn}")
    call = ToolCallPart("note", {"number": turn}, f"call-{turn}")
    return ModelResponse([call if turn < 3 else TextPart("done")])


agent = Agent(
    FunctionModel(respond), name="notes", capabilities=[TitanDurability(state=lambda deps: deps)]
)


@agent.tool
def note(context: RunContext[list], number: int) -> int:
    if number == 2:
        interrupt()
    effect(f"tool {number}")
    context.deps.append(number)
    return number


numbers = []
answer = agent.run_sync("Take notes.", deps=numbers).output
current().set_output([answer, numbers])
