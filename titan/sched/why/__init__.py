"""Why jobs wait: `titan why` and the statistics of the queue. Start at `explain.py`."""
