"""Small utilities that every layer may use. They know nothing of jobs, runs or the cluster."""
