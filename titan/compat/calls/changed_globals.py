"""Which of the globals that a function can reach this process has changed since their import.

Each is compared with the mark that its import has left (`imports.py`), so values that differ between
machines, such as times and paths, are no change. The source is consulted only for what has no mark from
the right moment, and to tell a function's own cache. A global that an import has made of a file also counts
as changed once the file has (`import_reads.py`).
"""

from __future__ import annotations

import ast
import atexit
import functools
import logging
import math
import sys
import time
from collections.abc import Hashable, Iterable, Iterator, Sequence, Sized
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any, Final
from weakref import WeakKeyDictionary

from titan.calls.contents import Contents
from titan.common.user_log import warn
from titan.compat.calls import imports, sources
from titan.compat.calls.import_chance import DRAWN
from titan.compat.calls.import_reads import ImportReads, Read
from titan.compat.calls.imports import MISSING
from titan.compat.calls.marks import CODE, SCALARS, has_unsent_change, mark_of
from titan.compat.calls.summaries import summarized
from titan.limits import GLOBAL_COMPARISON_QUICK_S, GLOBAL_COMPARISON_S_MAX
from titan.sdk.user_code.loaded_code import SCRIPTS, Place, places_in
from titan.sdk.user_code.projects import is_users_module

_FUNCTIONS_MAX: Final = 256
_DRAWN_ITEMS_MAX: Final = 100_000  # they are serialized for each call
_WITHOUT_CODE: Final = (type(None), BuiltinFunctionType)
_SHARE_OF_TIME: Final = 0.05  # that comparing large values may take in the long run
_SLOW_TIMES: Final = 3  # once may be a busy machine
_REFLECTION: Final = frozenset(("getattr", "vars", "globals", "__dict__"))
_CACHED: Final = type(functools.cache(id))
_Part = tuple[set[Any], ...]  # a `Touched` as built-in data


class _Allowance:
    """The time that is left for comparing large values."""

    left_s, at_s = GLOBAL_COMPARISON_S_MAX, 0.0

    @classmethod
    def is_left(cls) -> bool:
        now_s = time.monotonic()
        cls.left_s = min(cls.left_s + (now_s - cls.at_s) * _SHARE_OF_TIME, GLOBAL_COMPARISON_S_MAX)
        cls.at_s = now_s
        return cls.left_s > 0


class Global:
    """A global, or an attribute of a class or function, that a call may read."""

    def __init__(self, module: ModuleType, place: Place) -> None:
        self.module, self.place = module, place
        parts = () if module.__name__ in SCRIPTS else (module.__name__,)
        self.label = ".".join((*parts, *place)).replace(".__wrapped__", "")
        self.mark: Hashable = None  # from its import; None if there is none
        self.literal: object = MISSING  # what its source sets it to
        self.is_changed = False  # for good
        self.is_unsure = False  # it may have been changed where no mark shows that
        self.is_cache = False  # the call itself writes it
        self.is_written = False  # another function of its module does
        self.is_touched = False  # code outside of the call may
        self.was_named = False
        self.reads: Sequence[Read] = ()  # the files that an import has made it of
        self.chance = ""  # why each import makes another value
        self._slow = self._last = 0  # slow comparisons in a row, and the `id` of the last value

    @property
    def value(self) -> Any:
        """`MISSING` if it has been deleted."""
        return imports.value_at(self.module, self.place)

    @property
    def is_sent_by_name(self) -> bool:
        """Whether a change cannot travel: it is in the import's function or class, or in such a part."""
        if issubclass(type(value := self.value), FunctionType | type):
            is_same = type(self.mark) is tuple and self.mark[0] == id(value)
            return is_same or bool(self.reads and self.mark == id(value))
        return has_unsent_change(value, self.mark)

    def note_reads(self, reads: set[Read]) -> None:
        """Drawn data travels. A single value may be meant to identify a process, and is only named."""
        self.reads = sorted(one for one in reads if one.path)
        chances, kind = {one.chance for one in reads if one.chance}, type(value := self.value)
        is_table = hasattr(kind, "__array__") and hasattr(kind, "shape")
        is_data = is_table or issubclass(kind, list | tuple | dict | set)
        is_literal = self.literal is not MISSING and not sources.differs(value, self.literal)
        if not chances or is_literal or issubclass(kind, (*CODE, logging.Logger)):
            return
        self.chance, self.literal = min(chances), MISSING
        size = (math.prod(value.shape) if is_table else len(value)) if is_data else math.inf
        self.is_changed |= chances == {DRAWN} and size <= _DRAWN_ITEMS_MAX
        self.is_unsure = True

    def _changed_file(self) -> str:
        since = self.module.__name__
        return next((one.path for one in self.reads if one.has_changed(since=since)), "")

    def differs(self, *, may_skip: bool = True) -> bool:
        """Whether it has certainly changed."""
        if (value := self.value) is MISSING or self.is_changed:
            return value is not MISSING
        if self.reads and self._changed_file():
            return True
        if self.mark is None:
            return self.literal is not MISSING and sources.differs(value, self.literal)
        if type(value) in SCALARS:
            return bool((type(value), value) != self.mark)
        if id(value) == self.mark:  # a function, a class or a task
            return False
        if (
            may_skip
            and self._slow >= _SLOW_TIMES
            and self._last == id(value)
            and not _Allowance.is_left()
        ):
            _skipped[self] = None
            return False
        started_s = time.perf_counter()
        is_changed = mark_of(value) != self.mark
        took_s = time.perf_counter() - started_s
        self._slow = self._slow + 1 if took_s > GLOBAL_COMPARISON_QUICK_S else 0
        self._last = id(value)
        if self._slow >= _SLOW_TIMES:
            _Allowance.left_s -= took_s
            self.is_changed = is_changed
        if _skipped.pop(self, MISSING) is None and is_changed:
            warn(
                "unsent_global",
                f"earlier calls may not have seen that this process has changed {self.label}",
            )
        return is_changed

    def warn(self) -> None:
        """Say that calls do not get its changed value."""
        self.was_named = True
        if file := self._changed_file():
            warn(
                "unsent_global",
                f"this process has {self.label} from an earlier version of {file}, and calls read the "
                "present one; pass the value as an argument, or read the file in the function",
            )
        elif not self.chance:
            warn(
                "unsent_global",
                f"calls do not see that this process has set {self.label}; pass it as an argument",
            )


_skipped: Final[dict[Global, None]] = {}


@atexit.register
def _compare_skipped() -> None:
    for one in list(_skipped):
        one.differs(may_skip=False)


# By function: what grows when there is more to compare, its sizes, and what to compare.
_known: Final[dict[Hashable, tuple[list[Sized], list[int], list[Global]]]] = {}
# The user's classes that calls have reached: the result of an earlier call may be of any of them.
_classes: Final[WeakKeyDictionary[type, None]] = WeakKeyDictionary()


def reached(
    function: FunctionType, *, beside: Sequence[object] = (), is_main_imported: bool
) -> list[Global]:
    """What to compare before a call. `beside`: its setup function, and what `code_in` has found."""
    beside = [one for one in beside if one is not function and type(one) not in _WITHOUT_CODE]
    others = list(dict.fromkeys(_users_code(beside))) if beside else ()
    key: Hashable = function.__code__, is_main_imported
    if others:
        key = key, *(getattr(one, "__code__", one) for one in others)
    known = _known.get(key)
    if known is None or known[1] != [*map(len, known[0])]:
        if len(_known) >= _FUNCTIONS_MAX:
            _known.clear()
        study = _Study(function, others, is_main_imported=is_main_imported)
        _classes.update(dict.fromkeys(study.classes()))
        scopes: list[Sized] = [*map(vars, study.modules), imports.modules, sources.cells_so_far()]
        known = _known[key] = scopes, [*map(len, scopes)], list(study.globals())
    return known[2]


def code_in(contents: Contents | None, *, has_inputs: bool) -> list[object]:
    """What serialized arguments bring along, for `reached`. `has_inputs`: also other calls' results."""
    return [*(contents.code.values() if contents else ()), *((has_inputs and _classes) or ())]


def _users_code(values: Iterable[Any]) -> Iterator[object]:
    """The user's functions and classes among callable values."""
    for value in values:
        kind = type(value)
        code = value if issubclass(kind, type) else sources.plain(value)
        owner = code if type(code) is FunctionType or issubclass(kind, type) else kind
        if is_users_module(getattr(owner, "__module__", None)):
            yield owner


class _Study:
    """What a call reaches, and what code has run here that workers do not run."""

    def __init__(
        self, function: FunctionType, others: Sequence[object], *, is_main_imported: bool
    ) -> None:
        self._used, defined, modules = sources.reach_apart(function, *others)
        self._reads = self._used | defined
        self._name = function.__name__
        self._home = sys.modules.get(function.__module__)
        self._is_main_imported = is_main_imported
        self.modules = [
            one
            for one in modules
            if one.__name__ not in SCRIPTS or (is_main_imported and sources.own_file(one))
        ]
        self._own = set(self._reads)  # the functions that are part of the call
        if self._reads & {"submit", "map"}:  # a task may set globals for the calls that it makes
            scopes = (vars(one) for one in modules)
            tasks = (it for one in scopes for it in self._reads if sources.is_task(one.get(it)))
            self._own -= {function.__name__, *tasks}
        self._repeated = sources.imported_for((function, *others), self.modules, self._used)
        self._trees = sources.programs(modules) if self.modules else {}
        self._by_caller = sources.joined(self._callers_code())
        self._import_reads = ImportReads(self._trees)
        self._global_once = functools.cache(self._global)
        self._derived: dict[ModuleType, dict[str, bool]] = {}

    def classes(self) -> Iterator[type]:
        for module in self.modules:
            for name in sorted(self._reads & vars(module).keys()):
                value = vars(module)[name]
                if issubclass(type(value), type) and is_users_module(value.__module__):
                    yield value

    def globals(self) -> Iterator[Global]:
        for module in self.modules:
            derived = self._derived_in(module)
            is_open = module is not self._home or "globals" in self._reads
            is_open = is_open and not _REFLECTION.isdisjoint(self._reads)
            for place, value in places_in(module):
                is_read = all(one in self._reads or one.startswith("__") for one in place)
                is_read = is_read and (place, module) != ((self._name,), self._home)
                if len(place) == 1 and not callable(value):  # it may only share a method's name
                    is_read = is_read and place[0] in self._used
                is_data = not place[0].startswith("_") and not issubclass(type(value), CODE)
                if (is_read or (is_open and is_data)) and (one := self._global(module, place)):
                    if (is_sure := derived.get(place[0])) is not None and len(place) == 1:
                        one.is_changed |= is_sure
                        one.is_unsure |= not is_sure
                    if type(value) is not FunctionType and not sources.is_task(value):
                        one.note_reads(self._import_reads.of(module).get(place[0], set()))
                    yield one

    def _global(self, module: ModuleType, place: Place) -> Global | None:
        """None for one whose changes the worker makes too."""
        one, tree = Global(module, place), self._trees.get(module) or ast.Module([], [])
        name = next(it for it in reversed(place) if not it.startswith("__"))
        writers = sources.writers(tree).get(name, {}) if len(place) == 1 else {}
        setters = {it for it, has_parameters in writers.items() if has_parameters}
        names = {*(writers.keys() - self._own), *(setters - self._tasks(module))}
        one.is_cache = bool(writers) and writers.keys() <= self._own
        one.is_written = bool(writers) and not one.is_cache and module is self._home
        is_touched = one.is_touched = _is_touched(one, names, self._by_caller)
        if one.is_cache and not is_touched:
            return None
        imported = imports.of(module)
        line = imported.lines.get(place, 0) if imported else 0
        is_late = imported is None or imported.is_late
        if self._is_changed_by_imports(module, {name, *writers}, line=line, is_late=is_late):
            if not is_touched:
                return None
            if is_late or module.__name__ in SCRIPTS:
                one.is_unsure = True
                return one
        else:
            one.literal = sources.literals(tree).get(place, MISSING)
        if imported is not None and place in imported.marks:
            one.mark = self._marks(imported, place)[-1]
        elif imported is not None and module.__name__ not in SCRIPTS:
            one.is_changed = True  # the import has not made it
        if one.literal is not MISSING and is_late:
            is_as_noted = one.mark is not None and mark_of(one.value) == one.mark
            one.is_changed |= is_as_noted and sources.differs(one.value, one.literal)
        elif one.literal is MISSING and one.mark is None:
            one.is_unsure = is_touched
        elif one.literal is MISSING and is_late:
            one.is_unsure = _is_touched(one, names, self._by_early_code)
        if name in self._by_caller.results and type(one.value) is _CACHED:
            one.is_unsure = True
        return one

    def _tasks(self, module: ModuleType) -> set[str]:
        return {name for name in self._own if sources.is_task(vars(module).get(name))}

    def _marks(self, imported: imports.Imported, place: Place) -> list[Hashable]:
        """Those that it also has on a worker, one after the other."""
        first, *later = imported.marks[place]
        marks = [first[1]]
        for by, mark in later:
            if by not in self._repeated:
                break
            marks.append(mark)
        return marks

    def _is_changed_by_imports(
        self, module: ModuleType, names: set[str], *, line: int, is_late: bool
    ) -> bool:
        """By top-level code that workers run too, and that no mark accounts for."""
        if (
            line
            and (tree := self._trees.get(module))
            and names & sources.changed_on_import(tree, after=line)
        ):
            return True
        for other in (it for name in names for it in self._changing_imports.get(name, ())):
            is_script = other.__name__ in SCRIPTS
            if other is not module and (is_script or is_late) and self._is_repeated(other):
                return True
        return False

    @functools.cached_property
    def _changing_imports(self) -> dict[str, list[ModuleType]]:
        found: dict[str, list[ModuleType]] = {}
        for module, tree in self._trees.items():
            for name in sources.changed_on_import(tree):
                found.setdefault(name, []).append(module)
        return found

    def _callers_code(self) -> Iterator[_Part]:
        for module, tree in self._trees.items():
            yield _touched_outside(
                tree,
                sources.function_names(tree) & self._own,
                is_repeated=self._is_repeated(module),
                is_script=module.__name__ in SCRIPTS,
            )

    def _is_repeated(self, module: ModuleType) -> bool:
        name = module.__name__
        return self._is_main_imported if name in SCRIPTS else name in self._repeated

    @functools.cached_property
    def _by_early_code(self) -> sources.Touched:
        return sources.joined(self._early_code())

    def _early_code(self) -> Iterator[_Part]:
        """What may have run before Titan was imported, and does not on workers."""
        for module, tree in self._trees.items():
            until, imported = imports.early.get(module.__name__), imports.of(module)
            if module.__name__ == "__main__" and not sources.own_file(module):
                tree, until = sources.of_cells(until or 0), sys.maxsize  # noqa: PLW2901
            if until is None and (imported is None or not imported.is_late):
                continue
            yield _touched_early(tree, until, is_repeated=self._is_repeated(module))

    def _derived_in(self, module: ModuleType) -> dict[str, bool]:
        """Its globals that its import has made of changed ones, each with whether that is certain."""
        if module in self._derived:
            return self._derived[module]
        found = self._derived[module] = {}
        imported, tree = imports.of(module), self._trees.get(module)
        if tree is None:
            return found
        used, changed = sources.used_on_import(tree), dict[str, bool]()
        for other in self._import_reads.named_by(module):
            own = {**self._derived_in(other), **dict(self._changed_before(imported, other))}
            changed |= own
            for name in used if own else ():  # a function that reads one
                function = vars(other).get(name)
                reads = sources.reach(function)[0] if type(function) is FunctionType else set()
                if read := reads & own.keys():
                    changed[name] = any(own[one] for one in read)
        for is_sure in (False, True):
            names = {name for name, one in changed.items() if one is is_sure}
            found |= dict.fromkeys(sources.made_of(tree, names), is_sure)
        return found

    def _changed_before(
        self, imported: imports.Imported | None, other: ModuleType
    ) -> Iterator[tuple[str, bool]]:
        """The globals of the other module that were changed when this import began."""
        if (theirs := imports.of(other)) is None:
            return
        for place in theirs.data:
            mark = imported.found.get((other.__name__, place), MISSING) if imported else MISSING
            is_changed = mark is not MISSING and mark not in self._marks(theirs, place)
            one = self._global_once(other, place) if is_changed or theirs.is_late else None
            if one is not None and (is_changed or one.is_changed or one.is_unsure):
                yield place[-1], is_changed or one.is_changed


@summarized
def _touched_outside(
    tree: ast.Module, own: frozenset[str], *, is_repeated: bool, is_script: bool
) -> _Part:
    """Return what the code may change that runs neither in the call nor in a worker's import."""
    nodes: list[ast.AST] = []
    for statement in tree.body:
        if not is_repeated or (is_script and sources.is_guard(statement)):
            nodes += sources.walk(statement)
    for function in sources.functions_in(tree):
        if function.name not in own:
            nodes += ast.walk(function)
    return tuple(sources.touched(nodes))


@summarized
def _touched_early(tree: ast.Module, until: int | None, *, is_repeated: bool) -> _Part:
    nodes: list[ast.AST] = []
    for statement in tree.body:
        if not is_repeated or sources.is_guard(statement):
            if until is None:
                nodes += (*sources.walk(statement), *sources.decorations(statement))
            elif statement.lineno <= until:
                nodes += ast.walk(statement)
    return tuple(sources.touched(nodes))


def _is_touched(one: Global, writers: set[str], code: sources.Touched) -> bool:
    """Whether the code may have changed it, or has called one of the functions that do."""
    name = one.place[-1]
    kind: Any = type(one.value)
    if name in code.changed or not writers.isdisjoint(code.called):
        return True
    if issubclass(kind, CODE) or sources.is_task(one.value):
        return False
    if not one.is_cache and one.module.__name__.rpartition(".")[2] in code.whole:
        return True
    return kind not in SCALARS and kind.__hash__ in (None, object.__hash__) and name in code.aliased
