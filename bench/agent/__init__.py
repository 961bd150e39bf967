"""One small agent on Titan, Temporal, Restate and DBOS, killed at every step: `python -m bench.agent`."""
