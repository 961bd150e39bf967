"""Tracks where persistent volumes are and who writes to them. Commands are in `workers/volumes.py`."""
