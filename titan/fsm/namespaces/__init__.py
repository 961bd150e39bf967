"""Namespaces: `writing.py` keeps a command inside one, `reading.py` shows the state as one sees it."""
