"""Titan runs pipelines on your own machines and keeps them running when machines fail.

Start reading at `ARCHITECTURE.md`; the numbered flow there is the one comments refer to.
"""

__version__ = "0.8.0"

_FROM_SDK = ("AsyncClient", "TitanClient", "TitanJob", "current", "pipeline", "step", "task")
TYPE_CHECKING = False  # importing `typing` would slow down every job's start


def _refuse_windows(error: type[BaseException] = ImportError) -> None:
    """Stop an entry point before its imports fail. pytest imports this package itself in every session."""
    import sys

    if sys.platform == "win32":
        raise error("Titan does not run on Windows: use it inside WSL (`wsl --install`)")


if not TYPE_CHECKING:  # a type checker would take any misspelled module for an attribute

    def __getattr__(name: str) -> object:
        """`from titan import TitanClient` works as one would guess, without loading the SDK earlier."""
        if name not in _FROM_SDK:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        import importlib

        return getattr(importlib.import_module("titan.sdk"), name)
