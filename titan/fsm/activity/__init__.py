"""Reading across runs: search, timeline, history, what needs people. Changes nothing."""
