"""Plans and applies repairs of runs. The preview is in `queries/repairs.py`."""
