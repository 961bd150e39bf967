"""What nodes change in the process: variables, middleware, callbacks, stores, caches, inputs and files.

Each change is recorded with its *authors*, the nodes and `@task`s that may have made it, before anything
that lets a retry skip them. A retry makes it again where it skips all of its authors, and forgets it if all
run again. In any other case, or if the object is not as the change had found it, the retry is refused.
Recording never fails: most jobs need no retry.
"""

from __future__ import annotations

import contextlib
import contextvars
import dataclasses
import functools
import itertools
import pickle
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set, Sized
from typing import Any, Final, NamedTuple, NoReturn

from langgraph.cache.memory import InMemoryCache
from langgraph.pregel import Pregel

from titan.common.singletons import singleton
from titan.common.user_log import warn
from titan.compat.agents import keep_released_name, left_work
from titan.compat.agents.attempt_notes import AttemptNotes
from titan.compat.agents.harmless import drop_clients, is_cache
from titan.compat.agents.object_changes import KEYED, View, apply
from titan.compat.agents.outside_state import dump_changes, view_of_code
from titan.compat.langgraph import graph_callbacks, graph_objects, shared_parts
from titan.compat.langgraph.graph_objects import GraphObjects, item_at, item_digest
from titan.compat.langgraph.input_digests import digest_of
from titan.compat.langgraph.shared_objects import (
    drop_variables,
    identity_of,
    is_among,
    places_beside,
    places_in,
)
from titan.compat.steps import adapters
from titan.limits import GRAPH_CHANGE_AUTHORS_MAX, GRAPH_CHANGE_STEPS_MAX
from titan.sdk import current

keep_released_name(globals())

# The way to a task: the supersteps and tasks around it, and its own ID. () is the call itself.
Lineage = tuple[Any, ...]
_Marks = dict[str, str]  # digests of variables, attributes and entries, by their path
_Entries = dict[tuple[str, tuple[str, ...], str], Any]  # by cache, namespace and key; None: removed
_HINT: Final = "return such data in the graph's state, or keep it in a store outside the process"
_OVERLAP: Final = "it changed while several nodes or tasks ran, and not all of them finished"
_DIFFERS: Final = "it had another value when they changed it"
_COLLECT_RUNS: Final = (
    "RootListenersTracer",
    "AsyncRootListenersTracer",
    "RunCollectorCallbackHandler",
)
_SIBLINGS_MAX: Final = 8  # that are compared with a scope in which nothing has changed
_YEAR_S: Final = 365 * 86400
_LOCK: Final = threading.RLock()  # calls can share objects
_WATCHED: Final[list[tuple[str, ProcessState]]] = []  # with the thread of each
_TASK: Final = contextvars.ContextVar["_Task | None"]("the node that this code is in", default=None)


class _Change(NamedTuple):
    """Recorded steps refer to this class by name."""

    kind: str  # compared, reported, cache, input (of its author), given, file, drain or left (work)
    name: str  # or the reason of a drain
    authors: frozenset[Lineage]
    seen: int  # items of the stream that its reader had got
    data: bytes
    loss: str  # why it cannot be made again
    before: _Marks
    after: _Marks  # only if the stream's reader may have made it
    scope: Lineage = ()  # that of the `_Scope` with its objects, if any


class _Scope:
    """The objects that a node has made and handed to a subgraph or `@task`, as in a closure."""

    def __init__(self, lineage: Lineage, root: object, *, above: list[_Scope]) -> None:
        self.lineage, self._root, self._above = lineage, root, above
        self._objects, self.view = GraphObjects(code={}, data={}), View(None)

    def look(self, beside: View) -> View:
        others = [one.view for one in self._above]
        self.view = self._objects.look_at(self._root, beside=beside, others=others)
        return self.view


@dataclasses.dataclass(eq=False)
class _Task:
    """A node or `@task` that is running."""

    process: ProcessState
    lineage: Lineage
    read: dict[int, tuple[Any, Any, str]] = dataclasses.field(default_factory=dict)  # from stores
    shared: set[int] = dataclasses.field(default_factory=set)  # inputs of concurrent tasks too
    # It may have made a change itself that was taken for its child's, and would now make it twice.
    restored: set[str] = dataclasses.field(default_factory=set)
    own: set[tuple[str, str]] = dataclasses.field(default_factory=set)  # not if it has these marks
    scopes: dict[Lineage, _Scope] = dataclasses.field(default_factory=dict)  # of its calls


@singleton
def install() -> None:
    """Raises `AttributeError` if LangGraph has renamed one of the methods."""
    graph_objects.install(_report, lock=_LOCK)
    graph_callbacks.install(_watching_files)


def _watching_files(handlers: Sequence[object]) -> contextlib.AbstractContextManager[None]:
    """Of callbacks outside nodes. It cannot tell concurrent calls apart that share a handler."""
    own = set[int]() if _TASK.get() else {*map(id, filter(graph_callbacks.follows_graph, handlers))}
    found = (
        [one for _, one in [*_WATCHED] if own.intersection(map(id, one._callbacks))] if own else []
    )
    if len(found) != 1:
        return contextlib.nullcontext()
    return adapters.written_files(on_change=functools.partial(found[0]._add_file, ())).watched()


def _report(owner: object, kind: str, edit: Any) -> None:
    if kind in ("put", "usage"):
        left_work.note_change()
    if not _WATCHED:
        return
    with _LOCK:
        if (task := _TASK.get()) is not None:
            task.process._add_reported(task, owner, kind, edit)
        elif kind in ("put", "usage") and threading.current_thread() is not threading.main_thread():
            for _, one in _WATCHED:
                if one._running and id(owner) in one._view.paths:
                    why = "a thread without the node's context has changed it"
                    one._add("reported", one._view, [(owner, kind, None)], loss=why)


def note_changes(thread: str) -> None:
    """Must precede each write to the thread."""
    for one, state in list(_WATCHED):
        if one == thread:
            state.note()


@singleton
def _steps_of(_attempt: int) -> Iterator[int]:
    return itertools.count()


class ProcessState:
    """Of the call `token`. `seen`: the items that the reader of its stream has got. Thread-safe."""

    def __init__(
        self,
        graph: Pregel[Any, Any, Any, Any],
        *,
        token: str,
        data: Mapping[str, object],
        callbacks: list[Any],
        seen: Sized,
        given: object,
        has_reader: bool,
        refuse: Callable[..., Exception],
    ) -> None:
        self._objects = GraphObjects(code={"graph": graph, "callbacks": callbacks}, data=data)
        self._callbacks = callbacks
        graphs = [("", graph), *graph.get_subgraphs(recurse=True)]
        found = {name: getattr(one, "cache", None) for name, one in graphs}
        self._caches = {name: one for name, one in found.items() if isinstance(one, InMemoryCache)}
        self._cached: _Entries = {}
        self._notes, self._noting = AttemptNotes("graph memory", token), threading.Lock()
        self._store_items: Callable[[], object] = bool
        self._seen, self._seen_before, self._refuse = seen, 0, refuse
        self.input = given
        self._given = view_of_code(given)  # the caller's own objects
        self._is_input_stale = False  # an earlier attempt has changed those in place
        self._has_reader = has_reader  # whose code runs while a node does
        self.failure: Exception | None = None  # a refusal of the call, which a node may catch
        self.stores_generators = False  # in the checkpoints of its outermost graph
        self.drain_reason: str | None = None  # a skipped node has asked the graph to stop
        self._view = View(None)
        self._is_watching = False
        self._loss = ""  # why it has stopped recording, until that is noted
        self._running: dict[Lineage, _Task] = {}
        self._places: set[object] = set()  # its objects and variables, when it began
        self._shared: set[object] = set()  # those that code beside the call can change
        self._inputs: dict[int, set[_Task]] = {}  # the running tasks that have got each object
        self._unnoted: list[tuple[str, _Change | None]] = []  # by ID; None: it is forgotten
        self._earlier: dict[str, _Change] = {}  # neither made again nor forgotten, in their order
        self._skipped: set[Lineage] = set()

    # --- recording ----------------------------------------------------------------------------

    @contextlib.contextmanager
    def watched(self, thread: str, *, store_items: Callable[[], object]) -> Iterator[None]:
        """While the graph runs. Call `note` before its result or error is recorded.

        `store_items` stores what finished nodes have streamed.
        """
        with _LOCK:
            self._store_items, self._cached = store_items, self._cache_entries()
            self._is_watching = True
            self._forget(lambda author: not author)
            self._compare()
            with self._guarded():
                self._shared = places_beside()
            self._places = places_in(self._view)
            for _, other in _WATCHED:
                both = self._places & other._places
                self._shared |= both
                other._shared |= both
            _WATCHED.append(entry := (thread, self))
        try:
            yield
            with _LOCK:
                self._settle()
                self._forget(lambda _: True)
        finally:
            if self.stores_generators:  # a finished call has no checkpoint to resume from
                self.note_generators(())
            with _LOCK:
                _WATCHED.remove(entry)
                self._compare()
                self._is_watching = False

    @contextlib.contextmanager
    def running(self, lineage: Lineage, given: object, *, is_copy: bool) -> Iterator[None]:
        """Around a node or `@task`. `is_copy`: nobody else has the top of its input, `given`."""
        on_change = functools.partial(self._add_file, lineage)
        with (
            self._comparing(lineage, given, is_copy=is_copy),
            adapters.written_files(on_change=on_change, has_company=self._has_reader).watched(),
            adapters.watching_steps(_Step),
        ):
            yield

    @contextlib.contextmanager
    def _comparing(self, lineage: Lineage, given: object, *, is_copy: bool) -> Iterator[None]:
        task, before = _Task(self, lineage), View(None)
        with _LOCK:
            self._compare()
            self._compare_scopes(lineage)
            own = (one for one in self._earlier.values() if one.authors == {lineage})
            task.own = {mark for one in own for mark in one.before.items()}
            self._forget(lineage.__eq__)
            self._settle()
            for caller in self._callers(lineage):
                caller.restored.clear()
            with self._guarded():
                before = self._objects.look_at(given, beside=self._view)
            self._share_input(task, before)
            self._running[lineage] = task
        token, handover = _TASK.set(task), left_work.Handover(self._objects.look_from)
        try:
            with handover.watched():
                yield
        finally:
            _TASK.reset(token)
            with _LOCK:
                if left := handover.left:
                    authors, seen = frozenset([lineage]), len(self._seen)
                    change = _Change("left", left.name, authors, seen, b"", "", {}, {})
                    self._unnoted.append((left.id, change))
                with self._guarded():
                    self._compare_input(task, before, is_copy=is_copy)
                    self._compare_read(task)
                self._end(task, before)

    def note_generators(self, author: Lineage) -> None:
        """LangGraph itself has drawn random numbers."""
        adapters.written_files(on_change=functools.partial(self._add_file, author)).note_draw()

    def generators(self) -> bytes:
        """In place of `note_generators`, for a checkpoint to store. No bytes unless they are seeded."""
        found: list[object] = []
        adapters.written_files(on_change=found.append).note_draw()
        return pickle.dumps(found) if found else b""

    def restore_generators(self, data: bytes) -> None:
        """Takes the result of `generators`."""
        adapters.written_files().repeat(pickle.loads(data))  # noqa: S301 - the job's own record

    def links_in(self, root: object, *, given: object) -> bytes:
        """See `shared_parts.py`."""
        return shared_parts.links_in(root, given=given, variables=self._view)

    def relink(self, root: object, links: bytes, *, given: object) -> None:
        """The variables get the changes of skipped authors first."""

        def variables() -> View:
            self.catch_up()
            return self._view if self._is_watching else self._objects.look()

        try:
            shared_parts.relink(
                root, links, given=given, variables=variables, is_input_stale=self._is_input_stale
            )
        except RuntimeError as error:
            self.failure = self.failure or self._refuse(
                f"its state cannot be restored: {error}", "put a copy into the state"
            )
            raise self.failure from None

    def note_call(self) -> None:
        """A `@task` is being called. What has changed so far is not its work."""
        with _LOCK:
            self._compare()

    def add_scope(self, lineage: Lineage, root: object) -> None:
        """A subgraph or `@task` is being called, and can reach `root`. Call it before `skip`."""
        with _LOCK, self._guarded():
            if self._is_watching and (caller := self._running.get(lineage[:-1])):
                self._compare()
                self._compare_scopes(caller.lineage)
                caller.scopes[lineage] = _Scope(lineage, root, above=self._scopes(caller.lineage))
                caller.scopes[lineage].look(self._view)

    def _scopes(self, lineage: Lineage) -> list[_Scope]:
        """Those around a task, the outermost first."""
        found = (it.scopes.get(lineage[: len(it.lineage) + 1]) for it in self._callers(lineage))
        return [*filter(None, found)]

    def _compare_scopes(self, lineage: Lineage) -> None:
        with self._guarded():
            for scope in self._scopes(lineage) if self._is_watching else ():
                known, busy = set[object](), self._busy_beside(scope)
                has_changed = self._compare_scope(scope, known, busy=busy)
                for other in busy if has_changed else busy[-_SIBLINGS_MAX:]:
                    if other is not scope:
                        self._compare_scope(other, known, busy=busy)

    def _busy_beside(self, scope: _Scope) -> list[_Scope]:
        """The scopes of its caller in which a task is running. They can share objects."""
        scopes, depth = self._running[scope.lineage[:-1]].scopes, len(scope.lineage)
        return [*dict.fromkeys(filter(None, (scopes.get(one[:depth]) for one in self._running)))]

    def _compare_scope(self, scope: _Scope, known: set[object], *, busy: list[_Scope]) -> bool:
        """Records each change once: `known` has those of other scopes."""
        found = (before := scope.view).changes(scope.look(self._view))
        drop_clients(before, found)
        found[:] = [one for one in found if not is_cache(before, one[0])]
        drop_variables(found, views=[self._view, *(one.view for one in scope._above)])
        if busy and scope not in busy:
            return bool(found)
        keys = [(identity_of(one), *sorted(_marks(before, [one]).values())) for one in found]
        found[:] = [one for one, key in zip(found, keys, strict=True) if key not in known]
        known.update(keys)
        self._add("compared", before, found, scope=scope)
        return bool(found)

    def _share_input(self, task: _Task, given: View) -> None:
        callers = self._callers(task.lineage)
        for id_ in given.paths:
            holders = self._inputs.setdefault(id_, set())
            others = (one for one in holders if one not in callers)
            for other in itertools.islice(others, len(task.lineage) + 1):  # further ones know it
                other.shared.add(id_)
                task.shared.add(id_)
            holders.add(task)

    def _end(self, task: _Task, given: View) -> None:
        try:
            self._compare()
            self._compare_scopes(task.lineage)
            self.forget(task.lineage)
        finally:
            self._running.pop(task.lineage, None)
            for id_ in given.paths:
                self._inputs[id_].remove(task)
                if not self._inputs[id_]:
                    del self._inputs[id_]

    def _callers(self, lineage: Lineage) -> list[_Task]:
        return [*filter(None, (self._running.get(lineage[:end]) for end in range(len(lineage))))]

    def _innermost(self) -> frozenset[Lineage]:
        """The others are probably waiting for these."""
        around = {one[:end] for one in self._running for end in range(len(one))}
        return frozenset(self._running.keys() - around or [()])

    @contextlib.contextmanager
    def _guarded(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # looking at an object can run any code
            self._give_up(f"they cannot be compared ({type(error).__name__})")

    def _give_up(self, why: str) -> None:
        self._loss, self._is_watching = why if self._is_watching else self._loss, False

    def _compare(self) -> None:
        change = None
        with self._guarded():
            if self._is_watching:
                before, self._view = self._view, self._objects.look()
                change = self._add_compared(before, before.changes(self._view))
        self._seen_before = len(self._seen)
        for task in filter(None, map(self._running.get, change.authors if change else ())):
            assert change is not None
            if any(path in task.restored for path, _ in change.before.items() - task.own):
                self._fail(change.name, "both a finished task and its unfinished caller change it")

    def _add_compared(self, before: View, found: list[Any]) -> _Change | None:
        drop_clients(before, found)
        if caches := [one for one in found if is_cache(before, one[0])]:
            self._add("cache", before, caches)
            found[:] = [one for one in found if not is_cache(before, one[0])]
        return self._add("compared", before, found, shared=self._shared)

    def _compare_input(self, task: _Task, before: View, *, is_copy: bool) -> None:
        given = before.objects.get(())
        found = before.changes(self._objects.look_at(given, beside=self._view))
        found[:] = [one for one in found if not (is_copy and one[0] is given)]
        drop_clients(before, found)
        self._add("input", before, found, author=task, shared=task.shared)
        if any(id(one[0]) in self._given.paths for one in found):
            self._given = View(None)
            change = _Change("given", "", frozenset([task.lineage]), 0, b"", "", {}, {})
            self._unnoted.append((uuid.uuid4().hex, change))

    def _compare_read(self, task: _Task) -> None:
        """A store hands out its own values, which can be changed without a `put`."""
        for store, item, digest in task.read.values():
            place = item.namespace, item.key
            if item_at(store, place) is item and item_digest(item) != digest:
                self._add_reported(task, store, "put", (place, item))

    def _add_file(self, lineage: Lineage, file: object) -> None:
        """Any thread calls it, with a lock that must not be held while `_LOCK` is taken."""
        data, seen = pickle.dumps(file), len(self._seen)
        change = _Change("file", "a file", frozenset([lineage]), seen, data, "", {}, {})
        self._unnoted.append((uuid.uuid4().hex, change))

    def _add_reported(self, task: _Task, owner: Any, kind: str, edit: Any) -> None:
        if kind == "drain":
            change = _Change(kind, edit, frozenset([task.lineage]), 0, b"", "", {}, {})
            self._unnoted.append((uuid.uuid4().hex, change))
            return
        scope = None
        if id(owner) not in self._view.paths:
            around = (one for one in self._scopes(task.lineage) if id(owner) in one.view.paths)
            if (scope := next(around, None)) is None:  # the node has made it
                return
        with self._guarded():
            if kind == "read":
                task.read.setdefault(id(edit), (owner, edit, item_digest(edit)))
                return
            if kind == "put":
                place, item = edit
                digest = task.read[id(item)][2] if id(item) in task.read else item_digest(item)
                edit = graph_objects.put_edit(owner, place, before=digest)
            view = scope.view if scope else self._view
            self._add("reported", view, [(owner, kind, edit)], author=task, scope=scope)

    def _add(
        self,
        kind: str,
        view: View,
        found: list[Any],
        *,
        author: _Task | None = None,
        shared: Set[object] = frozenset(),
        loss: str = "",
        scope: _Scope | None = None,
    ) -> _Change | None:
        if not (found and self._is_watching):
            return None
        data, why = dump_changes(view, found)
        if why or any(is_among(one, shared) for one in found):
            drop_clients(view, found, with_own=True)
            data, why = dump_changes(view, found)
        if not found or (why and kind == "cache"):
            return None
        if beside := [one for one in found if is_among(one, shared)]:
            why = "concurrent code had access to it"
        authors = frozenset([author.lineage]) if author else self._innermost()
        if scope is not None:
            caller = scope.lineage[:-1]
            authors = frozenset(one for one in authors if one[: len(caller)] == caller)
        if len(authors) > GRAPH_CHANGE_AUTHORS_MAX:
            if kind != "cache":
                self._give_up(f"they changed while {len(authors)} nodes ran")
            return None
        has_reader = kind == "compared" and len(self._seen) > self._seen_before
        change = _Change(
            kind=kind,
            name=", ".join(dict.fromkeys(_name(view, *one) for one in (beside or found)[:4])),
            authors=authors,
            seen=len(self._seen),
            data=data,
            loss=loss or why,
            before={} if kind == "cache" else _marks(view, found),
            after=_marks(scope.view if scope else self._view, found) if has_reader else {},
            scope=scope.lineage if scope else (),
        )
        self._unnoted.append((uuid.uuid4().hex, change))
        return change

    def note(self) -> None:
        """Records the items of a stream, and the changes so far."""
        with self._noting:
            before, self._cached = self._cached, self._cache_entries()
            self._store_items()  # now those of each node that has an entry
            new = {
                key: one for key, one in self._cached.items() if one[:2] != before.get(key, ())[:2]
            }
            entries = new | dict.fromkeys(before.keys() - self._cached.keys())
            with _LOCK:
                changes = self._unnoted[:]
                del self._unnoted[: len(changes)]
                if changes and next(_steps_of(current().attempt)) >= GRAPH_CHANGE_STEPS_MAX:
                    self._give_up("they changed too often to be recorded")
                loss, self._loss = self._loss, ""
            if entries or changes or loss:
                self._notes.write(pickle.dumps((entries, changes, loss)))

    def _cache_entries(self) -> _Entries:
        found: _Entries = {}
        for name, cache in self._caches.items():
            with cache._lock:
                for namespace, entries in cache._cache.items():
                    found |= {(name, namespace, key): one for key, one in entries.items()}
        return found

    # --- replaying ----------------------------------------------------------------------------

    def load(self) -> None:
        """Reads the records of earlier attempts, and restores each `InMemoryCache`."""
        self.check_listeners(self._callbacks)
        for entries, changes, loss in map(pickle.loads, self._notes.every()):
            next(_steps_of(current().attempt))
            if loss:
                self._fail("variables", loss)
            for id_, change in changes:
                if change and change.kind == "given":
                    self._is_input_stale = True
                    warn(
                        "unrestored_state",
                        "a node has changed the graph's input in place, and a retry does not change "
                        "the caller's objects again; use the call's result",
                    )
                    continue
                self._earlier.pop(id_, None)
                self._earlier |= {id_: change} if change else {}
            for (name, namespace, key), entry in entries.items():
                with (cache := self._caches[name])._lock:
                    cache._cache.setdefault(namespace, {})[key] = entry
                    if entry is None:
                        del cache._cache[namespace][key]

    def check_listeners(self, handlers: Iterable[object]) -> None:
        """Of a graph that is resumed or replayed. Raises `Conflict` if one collects the tree of runs."""
        if any(type(one).__name__ in _COLLECT_RUNS for one in handlers):
            self.failure = self.failure or self._refuse(
                "with_listeners or collect_runs would miss the runs of an earlier attempt",
                "collect that data in the graph's state",
            )
            raise self.failure

    def skip(self, is_skipped: Callable[[Lineage], bool]) -> None:
        """These authors do not run again."""
        with _LOCK:
            authors = {author for one in self._earlier.values() for author in one.authors}
            self._skipped.update(filter(is_skipped, authors))
            for id_, change in list(self._earlier.items()):
                if change.kind == "drain" and change.authors <= self._skipped:
                    self.drain_reason = self._earlier.pop(id_).name

    def skip_task(self, lineage: Lineage, given: object) -> None:
        """No checkpoint has followed it, so `given` lacks its changes too."""
        with _LOCK:
            for id_, change in list(self._earlier.items()):
                if change.kind == "input" and change.authors == {lineage}:
                    self._apply(change, self._objects.look_at(given, beside=self._view))
                    del self._earlier[id_]
            self.skip(lambda author: author[: len(lineage)] == lineage)

    def forget(self, ended: Lineage) -> None:
        """Nothing inside this task or superstep can be skipped any more."""
        with _LOCK:
            self._forget(lambda author: author[: len(ended)] == ended)

    def _forget(self, runs_again: Callable[[Lineage], bool]) -> None:
        for id_, change in list(self._earlier.items()):
            if not (gone := set(filter(runs_again, change.authors - self._skipped))):
                continue
            loss = "" if change.kind == "cache" else _OVERLAP
            self._earlier[id_] = change._replace(authors=change.authors - gone, loss=loss)
            if gone == change.authors:
                del self._earlier[id_]
            self._unnoted.append((id_, self._earlier.get(id_)))

    def catch_up(self, *, for_reader: bool = False) -> None:
        """Makes the changes of skipped authors; `for_reader`: those before the stream's next item."""
        with _LOCK:
            waiting: set[str] = set()  # changes of one variable keep their order
            for id_, change in list(self._earlier.items()):
                if for_reader and change.seen > len(self._seen):
                    break
                if change.authors <= self._skipped and waiting.isdisjoint(change.before):
                    self._repeat(id_, change)
                elif change.kind != "input":
                    waiting.update(change.before)

    def _settle(self) -> None:
        """New code is about to run, which may need all that skipped authors have changed."""
        if self.failure is not None:
            raise self.failure
        self.catch_up()
        for change in self._earlier.values():
            if change.kind != "cache" and not change.authors.isdisjoint(self._skipped):
                self._fail(change.name, _OVERLAP)

    def _repeat(self, id_: str, change: _Change) -> None:
        del self._earlier[id_]
        if change.kind == "input":  # a checkpoint has it, or its caller is skipped too
            return
        if change.kind == "left":
            if not (left := left_work.Left(id_, change.name)).has_settled():
                self.failure = self.failure or self._refuse(f"a node {left.why}", left_work.HINT)
                raise self.failure
            return
        if change.kind == "file":
            adapters.written_files().repeat([pickle.loads(change.data)])  # noqa: S301 - its own
            return
        scopes = [one for author in change.authors for one in self._scopes(author)]
        own = next((one for one in scopes if one.lineage == change.scope), None)
        if change.scope and own is None:  # the node that had made the objects is skipped too
            return
        self._compare()
        if own is not None:
            self._compare_scopes(own.lineage)
            scopes += self._busy_beside(own)
        view = self._view if self._is_watching else self._objects.look()
        self._apply(change, own.look(view) if own else view)
        if self._is_watching:
            self._view = self._objects.look()
            for scope in scopes:
                scope.look(self._view)
            callers = [one for author in change.authors for one in self._callers(author)]
            for caller in callers if change.kind == "compared" else ():
                caller.restored.update(change.before)
            self._unnoted.append((id_, change))  # it follows what its callers have changed anew

    def _apply(self, change: _Change, view: View) -> None:
        try:
            why = change.loss or _make(change, view)
        except Exception as error:  # each class refuses in its own way
            why = f"the change cannot be made again ({error!r})"
        if why and change.kind != "cache":
            self._fail(change.name, why)

    def _fail(self, name: str, why: str) -> NoReturn:
        self.failure = self.failure or self._refuse(
            f"what its nodes have changed in {name} cannot be restored: {why}", _HINT
        )
        raise self.failure


class _Step:
    """A `StepMemory`. A user's step inside a node counts as a `@task` of that node."""

    def __init__(self, _name: str, key: str, parts: object) -> None:
        task = _TASK.get()
        assert task is not None
        self._process, self._lineage, self._parts = task.process, (*task.lineage, key), parts

    @contextlib.contextmanager
    def watched(self) -> Iterator[None]:
        with self._process._comparing(self._lineage, self._parts, is_copy=False):
            yield
        if any(one and self._lineage in one.authors for _, one in list(self._process._unnoted)):
            self._process.note()

    def record(self) -> None:
        pass

    def replay(self, _recorded: object) -> None:
        self._process.skip_task(self._lineage, self._parts)
        self._process.catch_up()


def _make(change: _Change, view: View) -> str:
    """Returns why it cannot."""
    found = view.load(change.data)
    if change.kind == "reported":
        return "" if graph_objects.apply_reported(*found[0]) else _DIFFERS
    for path, mark in _marks(view, found).items() if change.kind != "cache" else ():
        if mark not in (change.before.get(path), change.after.get(path)):
            return _DIFFERS
    apply(found)
    return ""


def _marks(view: View, found: list[Any]) -> _Marks:
    """Of what the changes replace."""
    marks: _Marks = {}
    for owner, kind, edit in found:
        path, node = view.paths[id(owner)], view.nodes.get((id(owner), kind))
        if node is None:
            marks |= {digest_of((path, edit[0])): ""} if kind == "put" and edit else {}
        elif kind in KEYED:
            for key in (*edit[0], *(key for key, _ in edit[1])):
                marks[digest_of((path, key))] = _mark(node.state.get(key))
        else:
            marks[digest_of(path)] = _mark(node.state) if kind == "list" else ""
    return marks


def _mark(value: object) -> str:
    """Enough to tell that a change is missing or doubled. The time differs between attempts anyway."""
    if isinstance(value, float) and abs(value - time.time()) < _YEAR_S:
        return "time"
    if isinstance(value, str | int | float):
        return digest_of(value)
    return str(len(value)) if isinstance(value, list | tuple) else type(value).__name__


def _name(view: View, owner: object, kind: str, edit: Any) -> str:
    """Of what has changed."""
    if kind in KEYED and kind != "dict":
        return ", ".join([*edit[0], *(name for name, _ in edit[1])])
    return view.short_name(owner)
