"""Records and replays what a running task does: its steps, its calls and its waits."""
