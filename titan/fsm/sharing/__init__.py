"""Sharing a cluster: quotas of teams, concurrency keys and rates. Turns are taken in `titan/sched`."""
