"""Which worker gets a job, and which attempts give way to it. Start at `placement.py`."""
