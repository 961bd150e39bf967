"""Finds the functions and classes that stored pickles name by a module that no longer has them."""

from __future__ import annotations

from typing import Final

_STORED_FUNCTIONS: Final = "titan.sdk.futures.stored_functions"
_MODULES: Final = {
    "pathlib._local": "pathlib",  # Only Python 3.13 has its classes there.
    "titan.sdk.futures.imported_script": _STORED_FUNCTIONS,
    "titan.sdk.futures.module_state": _STORED_FUNCTIONS,
    "titan.sdk.futures.variables": _STORED_FUNCTIONS,
    "titan.spec.call_code": "titan.calls.by_value",
    "titan.spec.call_pickles": "titan.calls.pickles",
    "titan.spec.call_types": "titan.calls.parameters",
}
_NAMES: Final = {
    ("titan.calls.by_value", "load_fixed"): ("titan.calls.by_value", "load_function"),
    ("titan.integrations.initializer", "initialize_imported"): (_STORED_FUNCTIONS, "initialize"),
    ("titan.sdk.task.step_inputs", "_restore_changes"): (
        "titan.sdk.task.stored_keys",
        "result_of_changes",
    ),
}


def current(module: str, name: str) -> tuple[str, str]:
    """Return the module and the name under which this release has what a pickle names."""
    place = _MODULES.get(module, module), name
    return _NAMES.get(place, place)
