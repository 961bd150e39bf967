"""Sandboxes, containers and limits. `launcher.py` is the entry; the others know one technique each."""
