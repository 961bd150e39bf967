"""Notes what the import of each of the user's modules makes of their globals.

That is what a worker gets, apart from what differs between machines. So whatever differs from it later
has been changed by this process: see `changed_globals.py`. Imports themselves are not altered.
"""

from __future__ import annotations

import contextlib
import itertools
import sys
import time
from collections.abc import Hashable, Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder
from types import FrameType, FunctionType, ModuleType
from typing import Any, Final

from titan.limits import GLOBAL_COMPARISON_QUICK_S
from titan.sdk.user_code.loaded_code import DEFAULTS, SCRIPTS, Loaded, Place, places_in
from titan.sdk.user_code.projects import is_users_file, is_users_module

MISSING: Final = object()


class Imported:
    """One import of a module."""

    def __init__(self, spec: object, *, is_late: bool = False) -> None:
        self.spec = spec
        self.is_late = is_late  # it began before Titan's
        self.is_done = False
        # The mark that it has left, then those that imports of other modules have, with their names.
        self.marks: dict[Place, list[tuple[str, Hashable]]] = {}
        self.data: list[Place] = []  # those that can change in place
        self.names: frozenset[str] = frozenset()  # that its top-level code uses
        self.found: dict[tuple[str, Place], Hashable] = {}  # in those modules, when it began
        self.loaded: Loaded | None = None
        self.nested: list[str] = []  # the modules that were first imported meanwhile
        self.lines: dict[Place, int] = {}  # of a script: where each mark was taken


modules: Final[dict[str, Imported]] = {}
early: Final[dict[str, int]] = {}  # the line of each running file, or the cell, at Titan's import
times_s: Final[dict[str, float]] = {}  # when each import ended, or each reload began
WATCHED_S: Final = time.time()
_slow: Final[dict[tuple[int, type], Hashable]] = {}


def of(module: ModuleType) -> Imported | None:
    """None if its import was not seen, as after a reload."""
    found = modules.get(module.__name__)
    is_same = found is not None and found.spec is vars(module).get("__spec__")
    return found if found and is_same and found.is_done else None


def value_at(module: ModuleType, place: Place) -> Any:
    """`MISSING` if there is none."""
    value: Any = module
    for name in place:
        own = getattr(value, "__dict__", {})
        value = getattr(value, name, MISSING) if name in DEFAULTS else own.get(name, MISSING)
    return value


def _mark(value: object) -> Hashable:
    """A large value is marked once, however many modules import it."""
    from titan.compat.calls.marks import SCALARS, mark_of

    if type(value) in SCALARS or type(value) is FunctionType:
        return mark_of(value)
    if (key := (id(value), type(value))) in _slow:
        return _slow[key]
    started = time.thread_time()
    mark = mark_of(value)
    if time.thread_time() - started > 100 * GLOBAL_COMPARISON_QUICK_S:
        _slow[key] = mark
    return mark


def _others(one: Imported) -> Iterator[tuple[str, Place, Hashable]]:
    """The present marks of the modules that its top-level code names."""
    for name, other in modules.copy().items():
        is_named = other.is_done and other is not one and name.rpartition(".")[2] in one.names
        if is_named and (module := sys.modules.get(name)) is not None:
            yield from ((name, it, _mark(value_at(module, it))) for it in other.data)


def _begin(spec: Any) -> None:
    for frame in _top_frames():
        if (outer := modules.get(frame.f_globals.get("__name__", ""))) and not outer.is_done:
            outer.nested.append(spec.name)
    one = modules[spec.name] = Imported(spec)
    with contextlib.suppress(Exception):  # the import itself reports it
        one.loaded = Loaded(spec.origin)
        names = spec.loader.get_code(spec.name).co_names
        one.names = frozenset(part for name in names for part in name.split("."))
    one.found = {(name, place): mark for name, place, mark in _others(one)}


def _end(module: ModuleType, one: Imported) -> None:
    times_s[module.__name__] = time.time()
    for name, place, mark in _others(one):
        history = modules[name].marks[place]
        marks = [it for _, it in history]
        if mark != marks[-1] and one.found.get((name, place), marks[0]) in marks:
            history.append((module.__name__, mark))
    _note(module, one)
    if one.loaded is not None:
        one.loaded.settle(module)


def _note(module: ModuleType, one: Imported, *, line: int = 0) -> None:
    for place, value in places_in(module):
        if place not in one.marks:
            one.marks[place] = [(module.__name__, mark := _mark(value))]
            if not issubclass(type(value), type | FunctionType) or mark != id(value):
                one.data.append(place)
            if line:
                one.lines[place] = line
    one.is_done = True


def note_script(function: Any) -> None:
    """A script never ends its import, so its globals are noted where it defines a task."""
    name = getattr(function, "__module__", None)
    if name not in SCRIPTS or not hasattr(module := sys.modules.get(name), "__file__"):
        return
    assert module is not None
    frames = (one for one in _top_frames() if one.f_globals is vars(module))
    is_defined = getattr(function, "__name__", "") in vars(module)  # `task(f)` can be anywhere
    is_new = not is_defined and "<" not in getattr(function, "__qualname__", "<")
    if is_new and (frame := next(frames, None)) is not None:
        one = modules.setdefault(module.__name__, Imported(module.__spec__))
        _note(module, one, line=frame.f_lineno)


def _top_frames() -> Iterator[FrameType]:
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        if frame.f_code.co_name == "<module>":
            yield frame
        frame = frame.f_back


class _Spec(ModuleSpec):
    """The import system sets `_initializing` before and after it runs a module."""

    def __setattr__(self, name: str, value: Any) -> None:
        super().__setattr__(name, value)
        if name == "_initializing" and value:
            with contextlib.suppress(Exception):  # without marks, the source is consulted
                _begin(self)
        elif name == "_initializing":
            self.__class__ = ModuleSpec  # type: ignore[assignment]
            with contextlib.suppress(Exception):
                _end(sys.modules[self.name], modules[self.name])


class _Finder:
    """Finds what `PathFinder`, which comes next, would."""

    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        is_next = (_Finder, PathFinder) in itertools.pairwise(sys.meta_path)
        if not is_next or name.partition(".")[0] == "titan":
            return None
        spec = PathFinder.find_spec(name, path, target)
        if type(spec) is ModuleSpec and target is None and is_users_file(spec.origin):
            spec.__class__ = _Spec
        elif target is not None:
            times_s[name] = time.time()
        return spec


def watch() -> None:
    """From now on. Modules that are already there are noted as they are."""
    if PathFinder not in sys.meta_path or _Finder in sys.meta_path:
        return
    running = {id(one.f_globals): one for one in _top_frames()}
    cells = vars(sys.modules.get("__main__", sys)).get("In")
    for name, module in sys.modules.copy().items():
        if type(module) is not ModuleType or not is_users_module(name):
            continue
        spec, frame = vars(module).get("__spec__"), running.get(id(vars(module)))
        if frame is not None:
            early[name] = len(cells) if name in SCRIPTS and type(cells) is list else frame.f_lineno
        if type(spec) is ModuleSpec and name == spec.name and name not in SCRIPTS:
            one = modules[name] = Imported(spec, is_late=frame is None)
            with contextlib.suppress(OSError, TypeError):
                one.loaded = Loaded(vars(module)["__spec__"].origin)
            if frame is None:
                with contextlib.suppress(Exception):
                    _note(module, one)
                    if one.loaded is not None:
                        one.loaded.settle(module)
            elif getattr(spec, "_initializing", False):
                one.names = frozenset(".".join(frame.f_code.co_names).split("."))
                spec.__class__ = _Spec
    sys.meta_path.insert(sys.meta_path.index(PathFinder), _Finder)


def unwatch() -> None:
    """Undo `watch`, because the program has chosen edition 3."""
    if _Finder in sys.meta_path:
        sys.meta_path.remove(_Finder)
    for imported in modules.values():
        if type(imported.spec) is _Spec:
            imported.spec.__class__ = ModuleSpec  # type: ignore[assignment]
    modules.clear()
