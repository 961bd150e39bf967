"""The outputs of jobs, which failures a run tolerates, and the run's resulting state."""
