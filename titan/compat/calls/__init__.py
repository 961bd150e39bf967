"""What function calls of editions 1 and 2 infer from the user's source and process.

The SDK enters through `entry.py`, and through `imports.py` when it is imported. Serialization, which
must not load the SDK, enters through `lookups.py`.
"""
