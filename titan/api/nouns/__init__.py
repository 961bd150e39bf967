"""The nouns, such as `client.runs` and `titan runs`, with one declaration for each of their operations.

`titan/api/operations` explains a declaration. The verbs that need the user's files or streams are in
subclasses, in `titan/sdk/nouns`.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable
from typing import Any


def all_operations() -> list[Callable[..., Any]]:
    """Return the verb of every operation. It imports all nouns."""
    import pkgutil

    from titan.api.operations.signatures import operations_of
    from titan.api.operations.verbs import Noun

    names = (module.name for module in pkgutil.iter_modules(__path__, f"{__name__}."))
    return [
        verb
        for name in names
        for kind in vars(importlib.import_module(name)).values()
        if isinstance(kind, type) and issubclass(kind, Noun) and kind.__module__ == name
        for verb in operations_of(kind).values()
    ]
