"""Autoscaling: how many workers each pool should have. Start at `autoscale.py`."""
