"""Tracks which version of Python has pickled a call, because bytecode runs only on that version."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from typing import Final

from titan.spec.call_marks import CALLER_VARIABLE, INVOKE_PREFIX

PYTHON: Final = f"{sys.implementation.name} {sys.version_info.major}.{sys.version_info.minor}"
PYTHON_CHARS_MAX: Final = 64
_other_caller = ""


class OtherPython(Exception):
    """The bytecode is of another version of Python, and could crash this one."""

    def __str__(self) -> str:
        wanted = self.args[0].partition(" ")[2]
        remedy = f"choose {wanted} in the job's `python`, image, .python-version or environment.yml"
        if CALLER_VARIABLE in os.environ:  # The worker's own Python is not the caller's.
            remedy = (
                f"run `uv python install {wanted}` on the workers and name no other version in "
                ".python-version or environment.yml"
            )
        return (
            f"it needs code that was pickled by {self.args[0]}, and this is {PYTHON}. Run your "
            f"program with Python {PYTHON.partition(' ')[2]}, {remedy}, move the code into a "
            "module, or set serializer='pickle' so that workers import your script or "
            "initializer. Only the first two help with lambdas and serializer='cloudpickle'"
        )


def caller_of(name: str, *, blobs: Sequence[str]) -> str:
    """Return the Python that has pickled a call of `BY_VALUE`, given its name and its blobs' paths."""
    if name.startswith(INVOKE_PREFIX) or not blobs:
        return name.removeprefix(INVOKE_PREFIX)
    with open(blobs[0], "rb", buffering=0) as file:
        return file.read(PYTHON_CHARS_MAX).partition(b"\n")[0].decode(errors="replace")


def note_caller(python: str) -> None:
    """Begin a call of this Python, or with "" one without pickled code."""
    global _other_caller
    _other_caller = "" if python == PYTHON else python


def other_caller() -> str:
    """Return the Python of the running call's caller if it is not this one. Then no code may travel."""
    return _other_caller
