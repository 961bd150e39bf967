"""Read-only rules about jobs and runs, which handlers, queries and the scheduler share."""
