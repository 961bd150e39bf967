"""Submits runs, and evaluates the conditions under which their jobs start."""
