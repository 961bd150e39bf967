"""Turns functions into jobs: `@task`, the graph that their calls form, and the project that it needs."""
