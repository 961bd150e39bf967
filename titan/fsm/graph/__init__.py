"""The graph of a run: validation, revisions, marks, links to sub-runs and pending propagation."""
