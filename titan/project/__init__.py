"""A user's project: which files belong to it, its bundle, and the environment that it declares.

Start at `bundle.py`.
"""
