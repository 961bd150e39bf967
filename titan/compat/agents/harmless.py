"""Changes to an agent's variables that a retry can do without: clients made on first use, and caches."""

from __future__ import annotations

import dis
import functools
from types import CodeType
from typing import Any, Final

from titan.compat.agents.hidden_state import CLIENTS, fingerprint, is_database
from titan.compat.agents.object_changes import KEYED, View, is_library
from titan.limits import OUTSIDE_OBJECTS_MAX

_STORES: Final = ("STORE_GLOBAL", "STORE_DEREF", "STORE_ATTR")
_MADE_ON_USE: Final = (
    *CLIENTS,
    *("Runnable", "Embeddings", "Model", "Module", "Tokenizer", "Encoding", "Agent"),
    *("Logger", "Engine", "Executor", "Semaphore", "Lock", "lock", "TextIOWrapper"),
)


def is_cache(view: View, owner: object) -> bool:
    """Whether it is a dictionary that its name declares as one."""
    path = view.paths[id(owner)]
    return isinstance(owner, dict) and bool(path) and str(path[-1][1]).lower().endswith("cache")


def drop_clients(view: View, changes: list[Any], *, with_own: bool = False) -> None:
    """Removes those that fill an empty place with a client. `with_own`: also of the user's classes."""
    kept = []
    for owner, kind, edit in changes:
        if kind not in KEYED or _is_of_interpreter(view, owner):
            kept.append((owner, kind, edit))
            continue
        old = view.nodes[id(owner), kind].state
        new = [
            it
            for it in edit[1]
            if old.get(it[0]) is not None
            or not is_client(it[1], with_own=with_own)
            or _is_always_set(view, _entry_of(view, owner) if kind == "dict" else it[0])
        ]
        if new or edit[0]:
            kept.append((owner, kind, (edit[0], new)))
    changes[:] = kept


def _entry_of(view: View, owner: object) -> str:
    """Stands for any entry of this dictionary."""
    path = view.paths[id(owner)]
    return f"{path[-1][1]}[]" if path else ""


def _is_always_set(view: View, name: object) -> bool:
    """Whether code assigns it without a look at it. Then its next use does not make it anew."""
    functions = (one.owner for one in view.nodes.values() if one.kind == "variables")
    return any(
        name in _set_unread(one.__code__) for one in functions if "init__" not in one.__name__
    )


@functools.lru_cache(maxsize=OUTSIDE_OBJECTS_MAX)
def _set_unread(code: CodeType) -> set[str]:
    found, read = set[str](), set[str]()
    instructions = list(dis.get_instructions(code))
    for at, one in enumerate(instructions):
        is_reset = instructions[at - 1 - (one.opname == "STORE_ATTR")].argrepr == "None"
        if one.opname.startswith("LOAD_") and isinstance(one.argval, str):
            read.add(one.argval)
        elif one.opname in _STORES and one.argval not in read and not is_reset:
            found.add(one.argval)
        elif one.opname == "STORE_SUBSCR":
            found.update(_unread_container(instructions[:at]))
    return found


def _unread_container(before: list[dis.Instruction]) -> list[str]:
    """That of an assignment to an entry. Its key is the last value that these instructions leave."""
    depth = 0
    while len(before) > 1 and depth < 1:
        last = before.pop()
        depth += dis.stack_effect(last.opcode, last.arg)
    name = before.pop().argval
    is_read = any(one.opname.startswith("LOAD_") and one.argval == name for one in before)
    return [] if is_read else [f"{name}[]"]


def _is_of_interpreter(view: View, owner: object) -> bool:
    """No code makes its variables anew on their next use."""
    path = view.paths[id(owner)]
    is_named = bool(path) and str(path[-1][1]).endswith(("locals", "globals"))
    return isinstance(owner, dict) and (is_named or "__builtins__" in owner)


def is_client(value: Any, *, with_own: bool) -> bool:
    """Whether its state is elsewhere, or can be made anew."""
    if is_database(value):
        return bool(getattr(fingerprint(value), "is_file", False))
    if not is_library(str(type(value).__module__)):
        return with_own and type(value).__name__.endswith("Client")
    if hasattr(type(value), "get_params"):  # an estimator holds what it has learned
        return False
    bases = (one for one in type(value).__mro__ if one.__name__ not in ("BaseModel", "RootModel"))
    return any(one.__name__.endswith(_MADE_ON_USE) for one in bases)
