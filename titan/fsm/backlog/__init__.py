"""Packs the detached calls of a long queue, so that each takes little memory. See `DESIGN.md`."""
