"""The core of the state machine: every state change of a job or attempt, and its effect on the run."""
