"""A refund agent. Its model is a stand-in, and each request to it is reported to the ledger."""

from shop.background import background, report
from titan.sdk import current, step


def ask_model(key, inputs):
    report(key, inputs, number=1)
    calls = [{"order": key, "amount": amount} for amount in (5, 5000)]
    for arguments in calls:
        current().add_message("tool_call", arguments, name="refund")
    return calls


@background(retries=3)
def settle_complaint(key, *inputs):
    for number, arguments in enumerate(step("model", ask_model, key, inputs), 2):
        if current().request_approval("refund", arguments, suspend_after=0):
            step("refund", report, key, inputs, number=number)
    return step("reply", report, key, inputs, number=4)
