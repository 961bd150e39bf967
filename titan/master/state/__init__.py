"""This master's replica of the state, its snapshots, and the proposer that writes to the log."""
