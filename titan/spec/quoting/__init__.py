"""Keeps values data when they are put into a command. Start reading at `template.py`.

The state machine runs this package, so a change of behaviour needs a cluster version, and nothing here
may depend on Unicode tables.
"""
