"""Tracks which masters there are, how they join and leave, and their status."""
