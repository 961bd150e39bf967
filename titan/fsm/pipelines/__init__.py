"""Stores saved pipelines and their versions, and starts them as runs and sub-runs."""
