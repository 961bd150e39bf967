"""A transfer that refunds a declined deposit, after Temporal's money-transfer-project-template-python."""

import sys
from dataclasses import dataclass

from outside import Declined, request, step

from titan.sdk import current


@dataclass
class Transfer:
    source: str
    target: str
    amount: int


class Bank:
    def withdraw(self, transfer):
        request("withdraw", transfer.amount, "from", transfer.source)

    def deposit(self, transfer):
        if transfer.target == "closed":
            raise Declined("the account is closed")
        request("deposit", transfer.amount, "to", transfer.target)

    def refund(self, transfer):
        request("refund", transfer.amount, "to", transfer.source)


bank, transfer = Bank(), Transfer("ada", sys.argv[1], 250)
step("withdraw", bank.withdraw, transfer)
try:
    step("deposit", bank.deposit, transfer)
    current().set_output("transferred")
except Declined:
    step("refund", bank.refund, transfer, undoes="withdraw")
    current().set_output("refunded")
