"""A trip whose bookings are undone if the card is declined, after `sagas` in Restate's examples."""

import sys

from outside import Declined, create, request, step

from titan.sdk import current


def charge(payment, card):
    if card == "blocked":
        raise Declined("the card is blocked")
    request("charge", payment)


made = {}
try:
    for kind in "flight", "car", "payment":
        made[kind] = step(kind, create, kind)
    step("charge", charge, made["payment"], sys.argv[1])
    for kind in "flight", "car":
        step("confirm", request, "confirm", made[kind])
    current().set_output("booked")
except Declined:
    for kind in reversed(made):
        step("cancel", request, "cancel", made[kind], undoes=kind)
    current().set_output("cancelled")
