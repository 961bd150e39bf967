"""Answers queries from the state, and changes nothing. `views.py` lists every query."""
