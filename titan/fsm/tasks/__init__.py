"""Stores what a running task records or waits for: steps, streams, signals and lent slots."""
