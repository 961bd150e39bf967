"""The global random generators of a program that seeds them. A replayed call advances them as it did."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import importlib
import pickle
import sys
import threading
import traceback
from pathlib import Path
from types import ModuleType
from typing import Any, Final

_METHODS: Final = {"random": ("getstate", "setstate"), "numpy.random": ("get_state", "set_state")}
_LIBRARIES: Final = sys.stdlib_module_names | {"titan"}
_SEEDED: Final[set[str]] = set()  # since the attempt's first step


class Generators:
    """Of one attempt. One that began in another state than in the recording attempt is left alone."""

    def __init__(self) -> None:
        _SEEDED.clear()
        self._modules = [one for one in _METHODS if one in sys.modules and _may_have_seeded()]
        self._first = {name: hashlib.sha256(one).hexdigest() for name, one in self.states().items()}

    def states(self, *, is_tool: bool = False) -> dict[str, bytes]:
        """By module. An agent's interpreter can import and seed NumPy's in one call."""
        ready = [one for one in _METHODS if hasattr(sys.modules.get(one), _METHODS[one][0])]
        for name in ready:
            _report_seeding(name)
        names = {*self._modules, *_SEEDED, *(["numpy.random"] if is_tool else ())}
        return {name: pickle.dumps(_method(name, 0)()) for name in ready if name in names}

    def changed(self, before: dict[str, bytes], *, is_tool: bool) -> dict[str, bytes]:
        """The new states, by the digest of each generator's first; by its module if that does not count."""
        found = self.states(is_tool=is_tool).items() - before.items()
        return {
            name if name in _SEEDED else self._first.get(name, name): one for name, one in found
        }

    def advance(self, first: str, state: bytes) -> None:
        """Takes an item of `changed`."""
        for name in (one for one in _METHODS if first in (one, self._first.get(one))):
            _method(name, 1)(pickle.loads(state))  # noqa: S301 - the job's own record
            _SEEDED.update({name} & {first})


@functools.cache
def _report_seeding(module: str) -> None:
    usual = sys.modules[module].seed

    def seed(*args: Any, **how: Any) -> None:
        usual(*args, **how)
        is_fixed = next(iter((*args, *how.values())), None) is not None
        (_SEEDED.add if is_fixed else _SEEDED.discard)(module)

    seed.__module__, seed.__qualname__ = module, "seed"  # for pickle
    vars(sys.modules[module])["seed"] = seed


def _may_have_seeded() -> bool:
    """Other programs are spared a state in each record."""
    main = sys._current_frames().get(threading.main_thread().ident or 0)
    names = (name for frame, _ in traceback.walk_stack(main) for name in frame.f_code.co_names)
    return any("seed" in name for name in names) or _is_in_sources()


@functools.cache
def _is_in_sources() -> bool:
    for name, module in list(sys.modules.items()):
        with contextlib.suppress(OSError, KeyError, TypeError):
            file = vars(module)["__file__"] if type(module) is ModuleType else ""
            is_own = name.partition(".")[0] not in _LIBRARIES and "-packages/" not in file
            if is_own and b"seed(" in Path(file).read_bytes():
                return True
    return False


def _method(module: str, which: int) -> Any:
    return getattr(
        sys.modules.get(module) or importlib.import_module(module), _METHODS[module][which]
    )
