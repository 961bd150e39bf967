"""The behavior that only programs of editions 1 and 2 need.

This package is frozen: released programs keep their results, and nothing here is extended. The rest of
Titan imports it lazily, through the entry points that `.importlinter` lists. Edition 3 never loads it.
"""
