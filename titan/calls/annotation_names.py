"""The globals that the string annotations of a script's class name.

Libraries resolve such annotations in `__main__`, which in a call is not the script. They may just as well
never be resolved, so a name that cannot be sent or loaded is left out.
"""

from __future__ import annotations

import contextlib
import pickle
import re
import sys
import weakref
from collections.abc import Mapping
from types import ModuleType
from typing import Any, Final

from titan.calls import script_classes
from titan.common.lazy_annotations import cloud_dumps, read_annotations

_NAME: Final = re.compile(r"(?<![\w.])[^\W\d]\w*")
_QUOTED: Final = re.compile(r"'([^']*)'")
_OF_TYPING: Final = ("typing", "typing_extensions", "types")
_is_sendable: Final[weakref.WeakKeyDictionary[type, bool]] = weakref.WeakKeyDictionary()


def to_send(kind: type) -> dict[str, Any]:
    """By name: a class of the script, the name of a module, or the pickle of what can be imported."""
    if kind.__module__ != "__main__":
        return {}
    scope, found = vars(sys.modules["__main__"]), {}
    for annotation in read_annotations(kind).values():
        if isinstance(annotation, type) and not hasattr(annotation, "__origin__"):
            continue
        texts = [annotation] if type(annotation) is str else _QUOTED.findall(repr(annotation))
        for name in _NAME.findall(" ".join(texts)):
            if name in scope and (sent := _sent_for(scope[name])) is not None:
                found[name] = sent
    return found


def _sent_for(value: object) -> type | str | bytes | None:
    if isinstance(value, ModuleType):
        return value.__name__
    if isinstance(value, type) and value.__module__ == "__main__":
        return value if _can_send(value) else None
    if isinstance(value, type) or type(value).__module__ in _OF_TYPING:
        with contextlib.suppress(Exception):
            return None if b"__main__" in (data := pickle.dumps(value)) else data
    return None


def _can_send(kind: type) -> bool:
    if kind not in _is_sendable:
        _is_sendable[kind] = False
        with contextlib.suppress(Exception):
            _is_sendable[kind] = bool(cloud_dumps(kind))
    return _is_sendable[kind]


def publish(sent: Mapping[str, Any]) -> None:
    """Of what `to_send` gave."""
    for name, one in sent.items() if script_classes.is_in_call() else ():
        with contextlib.suppress(Exception):
            if type(one) is str:
                __import__(one)
            value = sys.modules[one] if type(one) is str else one
            value = pickle.loads(one) if type(one) is bytes else value  # noqa: S301 - part of a pickle
            script_classes.publish_as(name, value)
