"""Records scheduled backups and their outcomes, and advances the counters of a restored state."""
