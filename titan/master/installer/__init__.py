"""Gives new machines this master's own Titan; see `titan/security/install_line.py`."""
