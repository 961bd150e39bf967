"""Builds the messages that tell a worker what to run."""
