"""What a warm interpreter of function processes (`titan/exec/warden/warm_server.py`) imports.

Tasks that have waited use it, and calls with a process of their own. These imports are most of their start.
"""

from __future__ import annotations

import importlib
import operator
import os
import re
import sys
from typing import Final

import msgspec

from titan.exec.functions import one_shot, program
from titan.exec.functions.import_path import keep_from_job
from titan.exec.functions.protocol import order_decoder
from titan.project import import_roots
from titan.spec.call_marks import GIVEN_VARIABLE

_CLIENT: Final = (
    "titan.sdk.preload",
    "titan.sdk.task.async_context",
    "titan.sdk.task.steps",
    # Most of what `submit` needs. Its session is left out, because loading it changes direct calls.
    "titan.sdk.futures.chained_maps",
    "titan.sdk.futures.detached",
    "titan.spec.fields",  # `@task` checks its options
    "titan.project.requirements",
    "titan.calls.console",
    "titan.calls.pickles",
    "titan.calls.portable",
    "cloudpickle",
    "ctypes",
    "encodings.idna",
)
_REHEARSALS: Final = 10  # Python rewrites a function's bytecode during its first calls.


def _rehearse() -> None:
    """Fill the caches that every call would fill. A fork has to copy each page that it writes to."""
    sdk = importlib.import_module("titan.sdk")
    for _ in range(_REHEARSALS):
        sdk.task(_rehearse)
    sdk.task(operator.call)  # Reading the signature of a built-in function compiles a tokenizer.


def _load() -> re.Pattern[str]:
    """Returns what finds, among paths that end with NUL, those named as a module that is now loaded."""
    before = set(sys.modules)  # as in a new process, when the project joins the path
    for name in _CLIENT:
        importlib.import_module(name)
    _rehearse()
    names = "|".join(re.escape(name) for name in sys.modules.keys() - before if "." not in name)
    return re.compile(rf"[/\0]({names})(\.pyc?|(?:\.[\w-]+)?\.so|)(?=\0)")


_NAMESAKES: Final = _load()


def main() -> None:
    """Run the program of a function process in this fork."""
    program.main()


def call_once(path: str) -> int | None:
    """Make the call in this file and return the exit code, or None if it needs a new interpreter."""
    with open(path, "rb") as file:
        if _has_namesake(order_decoder.decode(file.read()).project):
            return None
    keep_from_job()
    return one_shot.run(path)


def hides_project() -> bool:
    """Whether a loaded module could stand in for one of the project's, such as its own `secrets.py`."""
    with open(os.environ[GIVEN_VARIABLE], "rb") as file:
        return _has_namesake(msgspec.msgpack.decode(file.read())[0])


def _has_namesake(project: bytes) -> bool:
    root, paths = os.getcwd(), f"\0{os.fsdecode(project)}\0"  # noqa: PTH109 - few imports
    for found in _NAMESAKES.finditer(paths):
        path = f"{root}/{paths[paths.rfind(chr(0), 0, found.end()) + 1 : found.end()]}"
        folder = path.rpartition("/")[0]
        is_module = bool(found[2]) or _is_package(path)
        if is_module and (not _is_package(folder) or folder in import_roots.folders(root)):
            return True
    return False


def _is_package(folder: str) -> bool:
    return os.access(f"{folder}/__init__.py", os.F_OK)
