"""A pydantic-ai agent with a stand-in model. It has a bug, which `suspended_agents.py` fixes."""

from pathlib import Path

from pydantic_ai import Agent, DeferredToolRequests
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel

from titan.integrations.pydantic_ai import TitanDurability
from titan.sdk import current, task


@task(detach=True, retries=3)
def settle(order: int, ledger: str) -> str:
    def note(effect: str) -> str:
        with Path(ledger).open("a") as file:
            file.write(f"{order} {effect}\n")
        return effect

    def model(messages, _info):
        note(f"model {len(messages)}")
        is_first = len(messages) == 1
        return ModelResponse(
            [ToolCallPart("refund", {"dollars": 5}) if is_first else TextPart("done")]
        )

    agent = Agent(
        FunctionModel(model),
        output_type=[str, DeferredToolRequests],
        capabilities=[TitanDurability()],
    )

    @agent.tool_plain(requires_approval=True)
    def refund(dollars: int) -> str:
        return note(f"refund {dollars * 1000} cents")

    result = agent.run_sync(f"Refund order {order}.")
    (call,) = result.output.approvals
    decision = current().request_approval(call.tool_name, call.args_as_dict(), suspend_after=0)
    answers = result.output.build_results(approvals={call.tool_call_id: decision.is_approved})
    return agent.run_sync(
        message_history=result.all_messages(), deferred_tool_results=answers
    ).output
