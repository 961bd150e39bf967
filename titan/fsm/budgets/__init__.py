"""Tracks what trees of runs may use and have spent. `jobs/payments.py` pays for waiting jobs."""
