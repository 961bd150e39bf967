"""What the calls of an agent change outside `deps`: in the objects, closures and modules of its code.

A replay makes those changes again where it can. Such data is often a cache or a log that other code shares,
so where it cannot, a released program goes on with a warning.
"""

from __future__ import annotations

import contextlib
import dis
import functools
import importlib
import os
import re
import sys
from collections import deque
from collections.abc import Callable, Collection, Iterator
from contextvars import ContextVar
from itertools import islice
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any, Final

from titan.common.singletons import singleton
from titan.common.user_log import warn
from titan.compat.agents import keep_released_name
from titan.compat.agents.call_journal import Call, Journal, Outcome
from titan.compat.agents.embedded_stores import stored_in_module
from titan.compat.agents.harmless import drop_clients
from titan.compat.agents.hidden_state import Digest, fingerprint
from titan.compat.agents.indirect_state import states_of_function, states_of_holder
from titan.compat.agents.large_objects import CONTAINERS, Digests
from titan.compat.agents.late_imports import ImportWatcher
from titan.compat.agents.object_changes import (
    Node,
    States,
    View,
    apply,
    is_numpy_generator,
    is_own,
    states_of,
)
from titan.compat.agents.unchanged import Reuse
from titan.compat.steps import adapters
from titan.errors import Conflict
from titan.limits import OUTSIDE_CHANGE_BYTES_MAX, OUTSIDE_ITEMS_MAX, OUTSIDE_OBJECTS_MAX
from titan.sdk import current

keep_released_name(globals())

_FRAMEWORK: Final = "pydantic_ai."
_PLAIN: Final = ("list", "dict", "set", "attributes")
_ASSIGNS: Final = frozenset(("update", "setdefault", "pop"))
_CALLED: Final = ("__call__", "__init__", "__enter__", "__exit__")
_CREDENTIAL: Final = re.compile(  # in NAME=value
    r"(?i)^[^=]*(?:secret|passw|credential|authoriz|(?:key|token|pass|_pwd|_pat|auth|cookie|dsn)(?![a-z]))"
    r"|://[^/\s]*@|(?:password|pwd|key|token|sig)=|private key|bearer |=(?![/.]).*[a-z0-9]{20}"
)
# Late modules, as their import has left them; None if that is unknown.
_IMPORTED: Final[dict[str, View | None]] = {}
WANTS_STRICT: Final = ContextVar("whether the agent has strict=True", default=False)
_OPEN: Final[list[Journal]] = []


class OutsideState:
    """Of one agent run. `inside` is the journal of its `deps`."""

    def __init__(self, *, inside: Journal, packages: Collection[str]) -> None:
        self._inside, self.packages = inside, packages
        self._code: dict[int, tuple[object, dict[int, object]]] = {}  # by the `id` of its holder
        self._root: dict[str, dict[int, object]] = {}
        self.has_stream_changes = False  # see `StreamMemory`
        self._reuse = Reuse()
        self._journal = Journal(self._look, others=_OPEN, subject="a variable", drops_clients=True)

    def include(self, name: str, holder: object) -> None:
        """Watch the code that an object of the framework leads to."""
        if holder is not None and name not in self._root:
            self._root[name] = self._code_in(holder)

    def has_changes(self) -> bool:
        """Whether its calls or streams have made any."""
        return self.has_stream_changes or self._journal.has_changes()

    def has_code(self, holder: object) -> bool:
        """Whether an object of the framework leads to any of the user's."""
        return bool(self._code_in(holder))

    def look_at(self, holder: object) -> View:
        """Only what that code leads to."""
        code, special = self._code_in(holder), self.states_of_framework
        return view_of_code(code, packages=self.packages, special=special)

    def is_shared(self, owner: object) -> bool:
        """Whether a concurrent agent run can change it."""
        return self._journal._is_shared(owner)

    def opened(self) -> contextlib.AbstractContextManager[None]:
        """For as long as its calls can run."""
        return self._journal.opened()

    def next_round(self) -> None:
        """See `Journal`."""
        self._journal.next_round()

    @contextlib.contextmanager
    def running(self, key: str, *, name: str) -> Iterator[Call]:
        """Enter it before the call of `inside`."""
        with _warning(name):
            self._journal.begin(key, name=name)
        with self._journal.running(key, name=name, has_begun=True) as call:
            yield call

    def outcome(self, call: Call) -> Outcome | None:
        """None if the call has changed nothing."""
        made, is_plain = self._journal.outcome(call, None)
        if sum(len(one.data) for one in made.changes) > OUTSIDE_CHANGE_BYTES_MAX:
            made.obstacle = made.obstacle or "its change to a variable is too large to record"
        if made.obstacle:
            made.changes = []
        return None if is_plain else made

    def replay(self, key: str, recorded: Outcome | None, *, name: str) -> None:
        """Makes the changes again."""
        with _warning(name):
            self._journal.replay(key, recorded, name=name)

    def _look(self) -> View:
        def states(value: Any) -> States | None:
            if value is self._root:
                return [("parts", dict(value))]
            if self._inside.watches(value):
                return []
            return self.states_of_framework(value)

        self._reuse.others = self._inside._view.paths
        return view_of_code(self._root, packages=self.packages, special=states, reuse=self._reuse)

    def states_of_framework(self, value: object) -> States | None:
        """Of such an object as an agent that a tool runs; None for others."""
        if type(value).__module__ == "langgraph.store.memory":
            return [("hidden", fingerprint(value))]
        if _is_of_httpx(value, "Response"):  # a client marks those that a mock hands out
            return []
        return [("parts", self._code_in(value))] if _is_of_framework(value) else None

    def _is_own(self, module: object) -> bool:
        return is_own(module, self.packages) and not f"{module}.".startswith(_FRAMEWORK)

    def _code_in(self, holder: object) -> dict[int, object]:
        """The user's functions and objects: tools, hooks, output functions and capabilities."""
        if id(holder) not in self._code:
            found: list[object] = []
            seen, waiting = set[int](), deque[Any]([holder])
            while waiting and len(seen) < OUTSIDE_OBJECTS_MAX:
                if id(one := waiting.popleft()) in seen or isinstance(one, type | ModuleType):
                    continue
                seen.add(id(one))
                if self._is_own(getattr(one, "__module__", "builtins")):
                    members = vars(type(one)).values()
                    found += one, *(it for it in members if isinstance(it, FunctionType))
                elif "args_schema" in getattr(type(one), "__pydantic_fields__", ()):
                    found.append(one)  # a tool of LangChain
                elif type(one).__name__.endswith("StdioTransport"):
                    found.append(one)  # an MCP server that ends with this process
                else:
                    waiting += _parts_of(one)
            self._code[id(holder)] = holder, dict(enumerate(found))
        return self._code[id(holder)][1]


def view_of_code(
    root: object,
    *,
    packages: Collection[str] = (),
    special: Callable[[Any], States | None] = lambda _: None,
    reuse: Reuse | None = None,
) -> View:
    """A `View` that also enters the user's modules, and whose cost is bounded."""
    tally, digests = reuse or Reuse(), Digests()
    _watch_imports()

    def states(value: Any) -> States | None:
        if (found := special(value)) is not None or (found := states_of_holder(value)) is not None:
            return found
        if isinstance(value, type | FunctionType) and is_own(value.__module__, packages):
            more = states_of_function(value) if isinstance(value, FunctionType) else ()
            return [*states_of(value, packages), ("code", _code_of(value)), *more]
        if value is os.environ:
            return [("dict", dict(value))]
        if isinstance(value, ModuleType):
            if not is_own(value.__name__, packages):
                return [("hidden", stored)] if (stored := stored_in_module(value)) else []
            return [("attributes", {k: v for k, v in vars(value).copy().items() if k[:2] != "__"})]
        is_beyond = tally.counted > OUTSIDE_OBJECTS_MAX and (
            isinstance(value, CONTAINERS) or is_own(type(value).__module__, packages)
        )
        tally.counted += 1
        if not (is_beyond or _is_large(value, packages)):
            return None
        return [("hidden", digests.of(value)), ("parts", _functions_in(value))]

    return _CodeView(root, packages=packages, special=states, reuse=reuse)


class _CodeView(View):
    def changes(self, later: View) -> list[tuple[Any, str, Any]]:
        found, seen = super().changes(later), set[int]()
        found[:] = [(one[0], "hidden", True) if _sets_credential(*one) else one for one in found]
        for name, first in list(_IMPORTED.items()):
            module = first.objects[()] if first else sys.modules.get(name)
            root = self.objects.get(())
            if id(module) in self.paths or id(module) not in later.paths:
                continue
            if first is None:
                found.append((root, "hidden", True))
                continue
            own = View.changes(first, view_of_code(module))
            own[:] = [it for it in own if id(it[0]) not in self.paths and id(it[0]) not in seen]
            seen.update(first.paths)
            drop_clients(first, own, with_own=True)
            data, why = dump_changes(first, own)
            again = functools.partial(_import_changed, name, data)
            found.append((root, "hidden", True) if why else (root, "import", again))
        return found

    def _look_again(self, node: Node, later: View) -> Node | None:
        """Data can cross a limit between two views."""
        owner = node.owner
        if isinstance(node.state, Digest):
            is_watched = any((id(owner), one) in later.nodes for one in (*_PLAIN, "content"))
            return node._replace(state=Digests().of(owner)) if is_watched else None
        path = self.paths[id(owner)]
        above = (self.objects[path[:end]] for end in range(len(path) + 1))
        if node.kind in (*_PLAIN, "content") and any(
            (id(it), "hidden") in later.nodes for it in above if not callable(it)
        ):
            now = dict(states_of(owner, ())).get(node.kind)
            return None if now is None else node._replace(state=now)
        return None


def _sets_credential(owner: object, kind: str, edit: Any) -> bool:
    """Everyone who can view the run can read its records."""
    if owner is not os.environ:
        return False
    return kind == "hidden" or any(_CREDENTIAL.search("=".join(one)) for one in edit[1])


@singleton
def _watch_imports() -> None:
    def note(module: ModuleType) -> None:
        if is_own(module.__name__, ()):
            _IMPORTED[module.__name__] = None
            with contextlib.suppress(Exception):  # looking at an object can run any code
                _IMPORTED[module.__name__] = view_of_code(module)

    sys.meta_path.insert(0, ImportWatcher(note))


def _import_changed(name: str, data: bytes) -> None:
    """Recorded steps refer to this function by name."""
    apply(view_of_code(importlib.import_module(name)).load(data))


def dump_changes(view: View, found: list[Any]) -> tuple[bytes, str]:
    """The record, or why there is none."""
    if any(_sets_credential(*one) for one in found):
        return b"", "it seems to put a credential into os.environ"
    if any(kind == "hidden" for _, kind, _ in found):
        return b"", "it is too large, or inside a library's object"
    try:
        data, _ = view.dump(found)
    except Exception as error:  # each class refuses in its own way
        return b"", f"the change cannot be pickled ({type(error).__name__})"
    if len(data) > OUTSIDE_CHANGE_BYTES_MAX:
        return b"", "the change is too large to record"
    return (b"", "the change holds a secret") if adapters.holds_secret(data) else (data, "")


def _code_of(value: type | FunctionType) -> dict[str, object]:
    """Methods lead to globals. A function can keep state in its defaults and attributes."""
    if isinstance(value, FunctionType):
        names = "__defaults__", "__kwdefaults__", "__dict__"
        return {name: getattr(value, name) for name in names} | _environment_of(value.__code__)
    found = {}
    for name, member in vars(value).copy().items():
        code = member.__func__ if isinstance(member, staticmethod | classmethod) else member
        code = code.fget if isinstance(code, property) else code
        if isinstance(code, FunctionType) and (name[:2] != "__" or name in _CALLED):
            found[name] = code
    return dict(found)


def _environment_of(code: CodeType) -> dict[str, object]:
    """The environment, if the code may assign to it."""
    may_assign = dis.opmap["STORE_SUBSCR"] in code.co_code[::2] or _ASSIGNS & {*code.co_names}
    return {"environ": os.environ} if "environ" in code.co_names and may_assign else {}


@contextlib.contextmanager
def _warning(step: str) -> Iterator[None]:
    try:
        yield
    except Conflict as error:
        note_loss(step, error)


def is_strict() -> bool:
    """Whether a replay fails where a released program gets a warning."""
    return WANTS_STRICT.get() or current()._is_strict()


def note_loss(step: str, refusal: Conflict) -> None:
    """Of a change outside `deps`. Raises the refusal, unless the program may be a released one."""
    if is_strict():
        raise refusal
    why = str(refusal).partition(": ")[2].partition("\n")[0]
    warn(
        "unrestored_state",
        f"variables that {step} has changed outside deps may differ from those of an undisturbed "
        f"run: {why}; keep what later code needs in deps. With strict=True, such a retry fails",
        once=False,
    )


def _is_of_framework(value: object) -> bool:
    """Messages and usage are data."""
    module = str(type(value).__module__)  # It is a descriptor on Cython's metaclass.
    return module.startswith(_FRAMEWORK) and not module.endswith((".messages", ".usage"))


def _is_of_httpx(value: object, name: str) -> bool:
    kinds = type(value).__mro__
    return any(one.__name__ == name and str(one.__module__).startswith("httpx") for one in kinds)


def _parts_of_client(value: Any) -> list[object]:
    """The way from a provider's client to the hooks and transports of its HTTP client."""
    if _is_of_httpx(value, "BaseClient"):
        return [*map(vars(value).get, ("_event_hooks", "_transport", "_mounts"))]
    parts = getattr(value, "__dict__", {})
    if _is_of_httpx(value, "AsyncBaseTransport"):
        return [*parts.values()]
    return [parts[one] for one in ("_client", "_api_client", "_async_httpx_client") if one in parts]


def _parts_of(value: Any) -> list[object]:
    if isinstance(value, CONTAINERS):
        return [*islice(value.values() if isinstance(value, dict) else value, OUTSIDE_ITEMS_MAX)]
    if isinstance(value, functools.partial):
        return [value.func, value.args, value.keywords]
    if isinstance(value, MethodType):
        return [value.__self__]
    if isinstance(value, FunctionType) and str(value.__module__).startswith(_FRAMEWORK):
        with contextlib.suppress(ValueError):  # not assigned yet
            return [cell.cell_contents for cell in value.__closure__ or ()]
    is_of_mcp = str(type(value).__module__).startswith(("fastmcp.", "mcp."))
    is_holder = is_of_mcp or _is_of_framework(value)
    return [*getattr(value, "__dict__", {}).values()] if is_holder else _parts_of_client(value)


def _is_large(value: Any, packages: Collection[str]) -> bool:
    """A library's object counts as large unless it is standard: it can be a model or a table."""
    module = str(type(value).__module__)
    if isinstance(value, (*CONTAINERS, bytearray)):
        return len(value) > OUTSIDE_ITEMS_MAX
    is_standard = module.partition(".")[0] in sys.stdlib_module_names or is_numpy_generator(
        type(value)
    )
    if is_standard or isinstance(value, type) or is_own(module, packages):
        return False
    size = getattr(value, "size", None) if hasattr(type(value), "__array__") else None
    is_small_array = isinstance(size, int) and size <= OUTSIDE_OBJECTS_MAX
    return not (is_small_array or hasattr(type(value), "__pydantic_fields__"))


def _functions_in(value: Any) -> dict[str, object]:
    """A library's decorator keeps the user's function in an attribute."""
    attributes = getattr(value, "__dict__", {}) if callable(value) else {}
    code = (FunctionType, MethodType, functools.partial)
    return {name: one for name, one in attributes.items() if isinstance(one, code)}
