"""A subscription with a trial and billing periods that a signal can end.

After Temporal's subscription-workflow-project-template-typescript.
"""

from outside import request, step

from titan.errors import TimedOut
from titan.sdk import current

PERIOD_S, PERIODS = 1, 3
me = current()
me.suspend_after("1m")


def is_cancelled_in_period():
    try:
        me.wait_signal("cancel", timeout=PERIOD_S)
    except TimedOut:
        return False
    return True


def subscribe():
    step("mail", request, "mail", "welcome")
    for period in range(PERIODS + 1):  # The first is the trial.
        if period:
            step("charge", request, "charge", 10)
        if is_cancelled_in_period():
            step("mail", request, "mail", "cancelled")
            return period * 10
    step("mail", request, "mail", "ended")
    return PERIODS * 10


me.set_output(subscribe())
