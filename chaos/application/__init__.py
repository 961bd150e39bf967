"""The scenario `application`: a Django shop and a second team live through incidents on one cluster.

`trial.py` drives it, `ledger.py` records what its tasks really did, and `checks.py` compares the two.
"""
