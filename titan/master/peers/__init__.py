"""This master's identity, its connections to other masters, and forwarding to the leader."""
