"""Input identity: what a job is given, and which earlier work is still valid for it."""
