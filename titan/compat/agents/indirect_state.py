"""The objects that code reaches other than through its variables, and that standard objects hold."""

from __future__ import annotations

import asyncio
import dis
import functools
import io
import logging.handlers
import queue
import random
import socket
import subprocess
import sys
import threading
import warnings
from collections.abc import Iterator
from contextvars import ContextVar
from types import BuiltinMethodType, CodeType, FunctionType, ModuleType
from typing import Any, Final

from titan.common.lazy_annotations import read_annotations, read_signature
from titan.compat.agents.hidden_state import Digest
from titan.compat.agents.object_changes import States, is_library
from titan.limits import OUTSIDE_OBJECTS_MAX

_CACHED: Final[type] = type(functools.cache(id))
_UNCOMPARED: Final = ("hidden", Digest(None, None))
_LOGS: Final = frozenset(
    ("debug", "info", "warn", "warning", "error", "exception", "critical", "log")
)
_UNCHANGING: Final = ("str", "int", "float", "bool", "bytes")
_GLOBAL_GENERATOR: Final = vars(random)["_inst"]


def states_of_holder(value: Any) -> States | None:
    """None for any other object."""
    if (kind := type(value)) is _CACHED:
        return _of_cache(value)
    if kind in (ContextVar, BuiltinMethodType):
        return [("reached", {"value": value.get(None) if kind is ContextVar else value.__self__})]
    if kind is queue.SimpleQueue:  # it shows neither its items nor its readers
        return [("hidden", Digest(value.qsize(), None))]
    if kind is threading.local:
        return [("reached", dict(vars(value)))]
    if value is _GLOBAL_GENERATOR:  # it is restored with the files, if it was seeded
        return []
    is_process = issubclass(kind, subprocess.Popen | asyncio.subprocess.Process | socket.socket)
    return [_UNCOMPARED] if is_process else None


def _of_cache(cached: Any) -> States:
    """Its result may be an object that all callers share and change."""
    function = cached.__wrapped__
    if type(function) is not FunctionType or is_library(str(function.__module__)):
        return []
    reached = {"function": function}
    if cached.cache_info().currsize and not read_signature(function).parameters:
        return [("reached", reached | {"value": cached()})]
    result = read_annotations(function).get("return")
    is_unchanging = getattr(result, "__name__", result) in _UNCHANGING
    return [("reached", reached), *([] if is_unchanging else [_UNCOMPARED])]


def states_of_function(function: FunctionType) -> States:
    """Beside its variables."""
    yield "reached", {**_modules_of(function), **dict(_captures({*function.__code__.co_names}))}


def _captures(used: set[str]) -> Iterator[tuple[str, object]]:
    """The objects that collect in memory what code with these names prints, logs or warns."""
    for name in ("stdout", "stderr"):
        if isinstance(stream := getattr(sys, name), io.StringIO) and used & {"print", name}:
            yield name, stream
    if "warn" in used:
        shown = getattr(vars(warnings).get("_showwarnmsg_impl"), "__self__", None)
        yield "caught warnings", shown if isinstance(shown, list) else None
    loggers = {"": logging.root, **logging.root.manager.loggerDict} if used & _LOGS else {}
    for name, logger in loggers.items():
        kept = (it for it in map(_kept_by, getattr(logger, "handlers", ())) if it is not None)
        yield from ((f"log {name} {at}", one) for at, one in enumerate(kept))


def _kept_by(handler: logging.Handler) -> object:
    """None if it sends its records out of the process."""
    if not (is_library(type(handler).__module__) or isinstance(handler, logging.FileHandler)):
        return handler
    if isinstance(handler, logging.StreamHandler):
        return handler.stream if isinstance(handler.stream, io.StringIO) else None
    return handler.buffer if isinstance(handler, logging.handlers.BufferingHandler) else None


def _modules_of(function: FunctionType) -> dict[str, ModuleType]:
    """Those that it imports, if they are loaded, and its own if it uses `globals()`."""
    used = function.__code__.co_names
    names = [*_imports_in(function.__code__, function.__globals__.get("__package__"))]
    if "import_module" in used:
        names += (one for one in list(sys.modules) if one[:2] != "__" and not is_library(one))
    if "globals" in used:
        names.append(function.__module__)
    return {one: sys.modules[one] for one in names if one in sys.modules}


@functools.lru_cache(maxsize=OUTSIDE_OBJECTS_MAX)
def _imports_in(code: CodeType, package: str | None) -> tuple[str, ...]:
    """Each name is also taken as relative to every package above the code."""
    parts = package.split(".") if package else []
    own = (one.argval for one in dis.get_instructions(code) if one.opname == "IMPORT_NAME")
    found = [
        ".".join([*parts[:end], it]).rstrip(".") for it in own for end in range(len(parts) + 1)
    ]
    inner = (_imports_in(one, package) for one in code.co_consts if isinstance(one, CodeType))
    return (*found, *(name for names in inner for name in names))
