"""Restarting a worker while its jobs keep running: see "Restarts" in `titan/exec/DESIGN.md`."""
