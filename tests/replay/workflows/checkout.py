"""A checkout that waits for the payment's signal, after `widget-store` in DBOS's dbos-demo-apps."""

from outside import create, request, step

from titan.sdk import current

order = step("order", create, "order")
step("reserve", request, "reserve", "widget")
step("payment_page", request, "ask for payment of", order)
if current().wait_signal("payment").payload == "paid":
    status = "paid"
else:
    status = "cancelled"
    step("release", request, "release", "widget", undoes="reserve")
step("status", request, "mark", order, status)
current().set_output(status)
