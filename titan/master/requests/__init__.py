"""Serves the requests of the wire protocol: connections, reads, writes and relays."""
