"""Blobs on the worker: the cache, and transfers from and to any master over connections of their own."""
