"""`JobSpec.console`: how the caller of `submit` logs, and whether it keeps stderr apart from stdout."""

from __future__ import annotations

import logging
import os
import sys
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import msgspec

_STYLES: Final[dict[type, Any]] = {logging.StrFormatStyle: "{", logging.StringTemplateStyle: "$"}
_OF_CALLER: Final = ("titan", "asyncio", "IPKernelApp")
_LOGGERS_MAX: Final = 64


class _Handler(NamedTuple):
    stream: str  # its name in `sys`
    level: int
    format: str | None
    date_format: str | None
    style: Any


class _Logger(NamedTuple):
    level: int
    propagates: bool
    handlers: tuple[_Handler, ...] | None  # None for a library's, which adds its own


class Console(msgspec.Struct, frozen=True, omit_defaults=True):
    """It is stored with the call."""

    separates: bool = False
    loggers: dict[str, _Logger] = {}
    disabled: int = 0  # as for `logging.disable`

    def sealed(self) -> bytes:
        """Empty for the defaults."""
        return msgspec.msgpack.encode(self) if self != _DEFAULT else b""


_DEFAULT: Final = Console()
_ROOT: Final = _Logger(logging.WARNING, True, ())
running = _DEFAULT  # of the call that this process is in, which hands it on
_replaced: Final[dict[str, tuple[int, bool, list[logging.Handler]]]] = {}
_added: Final[list[tuple[logging.Logger, logging.Handler]]] = []


_decode = msgspec.msgpack.Decoder(Console).decode


def opened(data: bytes) -> Console:
    """The inverse of `Console.sealed`."""
    return _decode(data) if data else _DEFAULT


def _has_separate_streams() -> bool:
    """As in a notebook, or in `python main.py > result`."""
    try:
        return sys.stdout is not sys.__stdout__ or not os.path.sameopenfile(1, 2)
    except OSError:
        return False


def of_process() -> Console:
    """Its levels, and the standard handlers that write to stdout or stderr."""
    found: dict[str, _Logger] = {}
    for one, is_own in sorted(_configured(), key=lambda it: not it[1])[:_LOGGERS_MAX]:
        handlers = tuple(filter(None, map(_described, one.handlers)))
        given = _Logger(one.level, one.propagate, handlers if is_own else None)
        if not is_own:
            found |= {one.name: given} if "root" in found and one.level else {}
        elif (handlers or not one.handlers) and (one.parent or given != _ROOT):
            found[one.name] = given
    separates = running.separates if "TITAN_ATTEMPT" in os.environ else _has_separate_streams()
    return Console(separates, found, logging.root.manager.disable)


def _configured() -> Iterator[tuple[logging.Logger, bool]]:
    """With whether it is the program's own."""
    yield logging.root, True
    for one in [*logging.root.manager.loggerDict.values()]:
        if isinstance(one, logging.Logger) and (one.level or one.handlers):
            top = one.name.partition(".")[0]
            file = getattr(sys.modules.get(top), "__file__", None) or ""
            if top not in _OF_CALLER:
                yield one, "-packages" not in file and top not in sys.stdlib_module_names


def _described(handler: logging.Handler) -> _Handler | None:
    form = handler.formatter or logging.Formatter()
    if type(handler) is not logging.StreamHandler or type(form) is not logging.Formatter:
        return None
    name = next((one for one in ("stderr", "stdout") if getattr(sys, one) is handler.stream), "")
    if (
        not name
        or handler.filters
        or vars(form._style).get("_defaults")
        or "converter" in vars(form)
    ):
        return None
    style = _STYLES.get(type(form._style), "%")
    return _Handler(name, handler.level, form._fmt, form.datefmt, style)


def set_loggers(given: Console) -> None:
    """Runs on a worker after the call's imports, which may have added the same handlers."""
    global running
    _restore()
    if given.disabled != running.disabled:
        logging.disable(given.disabled)
    running = given
    quiet = dict.fromkeys(_OF_CALLER if given.loggers else (), _Logger(logging.WARNING, True, None))
    for name, (level, propagates, handlers) in (quiet | given.loggers).items():
        logger = logging.getLogger(name)
        removed = [*filter(_described, logger.handlers)] if handlers else []
        _replaced[name] = logger.level, logger.propagate, removed
        logger.setLevel(level)
        logger.propagate = propagates
        logger.handlers = [one for one in logger.handlers if one not in removed]
        for one in handlers or ():
            logger.addHandler(handler := logging.StreamHandler(getattr(sys, one.stream)))
            handler.setLevel(one.level)
            form = logging.Formatter(one.format, one.date_format, one.style, validate=False)
            handler.setFormatter(form)
            _added.append((logger, handler))


def _restore() -> None:
    for logger, handler in _added:
        logger.removeHandler(handler)
    for name, (level, propagates, removed) in _replaced.items():
        (logger := logging.getLogger(name)).setLevel(level)
        logger.propagate, logger.handlers = propagates, [*logger.handlers, *removed]
    _added.clear()
    _replaced.clear()
