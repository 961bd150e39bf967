"""Reservations of workers and quota, and backfill around them. Start at `reservations.py`."""
