"""Generates the reference pages of the documentation site. `hooks.py` is the entry point."""
