"""`titan run`, `deploy`, `init` and `validate`: from a file or a command to a run. Start at `run.py`."""
