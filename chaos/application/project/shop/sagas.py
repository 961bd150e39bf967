"""An order that reserves its goods, waits for the customer, and releases them unless it ships."""

from shop.background import background, report
from titan.sdk import current, step


@background(retries=0)
def fulfil_preorder(key, *inputs):
    current().suspend_after(0)
    step("reserve", report, key, inputs, number=1)
    try:
        current().wait_signal("confirmed")
        step("ship", report, key, inputs, number=2)
    except BaseException:
        step("release", undoes="reserve")(report, key, inputs, number=3)
        raise
    return step("invoice", report, key, inputs, number=4)
