"""Serialization of function calls: arguments, results, exceptions and code. Start at `values.py`.

Clients and function processes of different releases exchange these bytes, so every format here is frozen.
"""
