"""Finds the user's functions and modules in this process, and the files that they come from."""
