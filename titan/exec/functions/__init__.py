"""What runs inside a function process (`host.py`, `one_shot.py`), and what the worker says to it."""
