"""An expense that is paid once somebody approves it, after `expense` in Temporal's samples-go."""

from outside import create, request, step

from titan.sdk import current

expense = step("report", create, "expense")
if decision := current().request_approval("pay", {"expense": expense}):
    step("pay", request, "pay", expense)
current().set_output(bool(decision))
