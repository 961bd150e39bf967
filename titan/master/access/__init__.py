"""Decides who a caller is and what it may do. Every request passes `gateway.py`."""
