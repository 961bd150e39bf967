"""How an operation is declared once, as a verb of a noun in `titan/api/nouns`.

A verb reaches the cluster only through a `Caller`. The SDK runs it over the network, and a master runs
the same code for HTTP. `signatures.py` reads a declaration for the front ends that are derived from it.
"""
