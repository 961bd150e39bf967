"""Estimates of how long jobs take, and the critical path that follows from them."""
