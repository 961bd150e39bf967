"""A shop whose tasks report to the ledger. Each takes its call's key and returns a receipt."""

RELEASE = 1
