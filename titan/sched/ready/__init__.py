"""The queue of ready jobs: lanes, priorities and fair shares. Start at `queue.py`."""
