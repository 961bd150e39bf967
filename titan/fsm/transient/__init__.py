"""Tracks where transient results are, who consumes them, and whether recomputed ones match."""
