"""Evaluates the expressions of jobs and triggers against the state."""
