"""Definitions of pipelines and jobs, and their validation. Nothing here uses files or processes."""
