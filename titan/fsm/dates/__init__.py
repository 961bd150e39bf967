"""Tracks which run covers each date of a pipeline, and what a date still waits for."""
