"""Titan and its few dependencies, as a call in a sandbox or a container borrows them from the worker."""

from __future__ import annotations

import functools
import re
from importlib.machinery import EXTENSION_SUFFIXES, PathFinder
from pathlib import Path
from typing import Final, NamedTuple

from titan.exec.attempt_errors import CannotStart
from titan.exec.functions.import_path import LENT
from titan.exec.launch.command_line import LIBRARY, PACKAGE_ROOT

IN_CONTAINER: Final = Path("/.titan")
# Prints which compiled modules an image's Python can load, and whether it has its own msgspec.
PROBE: Final = (
    "import importlib.machinery as m, importlib.util as u; "
    "print(m.EXTENSION_SUFFIXES[0], bool(u.find_spec('msgspec')))"
)
_ANSWER: Final = re.compile(
    r"^(\.cpython-3(\d+)-(\w+)-linux-(\w+)\.so) (True|False)$", re.MULTILINE
)
_MINOR_MIN: Final = 11


class WheelTarget(NamedTuple):
    """A Python version and a platform, as uv names them."""

    version: str
    platform: str


@functools.cache
def paths() -> tuple[Path, ...]:
    """Return the folders and modules to mount."""
    specs = (PathFinder.find_spec(name, [PACKAGE_ROOT, LIBRARY]) for name in LENT)
    files = (Path(spec.origin) for spec in specs if spec and spec.origin)
    return tuple(file.parent if file.stem == "__init__" else file for file in files)


def missing_build(answer: str, *, image: str, python: str) -> WheelTarget | None:
    """Return the build of msgspec to fetch for an image, given the output of `PROBE`, if it needs one."""
    found = _ANSWER.search(answer)
    if found is None or int(found[2]) < _MINOR_MIN:
        raise CannotStart(
            f"{python} in image {image!r} is missing, or is not CPython 3.{_MINOR_MIN} or later",
            hint="use another image, or name its interpreter with `python`",
        )
    suffix, minor, machine, libc, has_own = found.groups()
    if has_own == "True" or suffix == EXTENSION_SUFFIXES[0]:
        return None
    return WheelTarget(f"3.{minor}", f"{machine}-unknown-linux-{libc}")
