"""A master's configuration, and utilities that keep its event loop responsive."""
