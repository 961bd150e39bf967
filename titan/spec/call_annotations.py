"""The marker for an annotation that cannot be resolved.

It must stay in this module: a task that is pickled by value refers to it by its qualified name.
"""

from titan.spec.moved import forward

forward(__name__, to="titan.calls.conversion")


class Unknown:
    """Stands for an annotation that names what is only there for type checkers."""
