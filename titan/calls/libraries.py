"""Tells the code of libraries from the user's, without reading the disk."""

from __future__ import annotations

import sys


def is_in_package(file: object) -> bool:
    """Whether it is the name of a file of an installed package."""
    return "/site-packages/" in str(file) or "/dist-packages/" in str(file)


def is_installed(module: str) -> bool:
    """Whether a loaded module belongs to an installed package."""
    return is_in_package(getattr(sys.modules.get(module), "__file__", ""))


def is_standard(module: object) -> bool:
    """Whether it is the name of a module of the standard library."""
    return module != "__main__" and str(module).partition(".")[0] in sys.stdlib_module_names
