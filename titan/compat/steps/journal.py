"""Connects the recorder and the replay to the running code, through Python's audit events."""

from __future__ import annotations

import contextlib
import fnmatch
import os
import re
import stat
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final, NoReturn

from titan.common.user_log import warn
from titan.compat.steps import threads
from titan.compat.steps.handles import Handles
from titan.compat.steps.recorder import OUTSIDE, TOO_LARGE, Call, Folder, Recorder, makers
from titan.compat.steps.replay import Replay
from titan.compat.steps.versions import RELEASED
from titan.errors import Conflict
from titan.sdk.task.call_order import note_if_refusal
from titan.sdk.task.files.changes import FileChange
from titan.sdk.task.files.places import Move
from titan.sdk.task.history import History
from titan.spec.file_names import readable
from titan.spec.globs import matches

_WRITES: Final = os.O_WRONLY | os.O_RDWR | os.O_CREAT
_SOUGHT_KEPT_MAX: Final = 16  # of one command
_WORD: Final = re.compile(r"[\w.+-]+")
_LIST_FOR_THEMSELVES: Final = ("importlib", "_frozen_importlib_external", "pkgutil", "titan")


def refuse(why: str, *, hint: str) -> NoReturn:
    """The job fails even if it catches the error."""
    error = Conflict(why, hint=hint, reason="step_not_replayable")
    note_if_refusal(error)
    raise error


class Guard:
    """The lock of all journals. What its holder does to files is not the user's work."""

    def __init__(self) -> None:
        self.lock, self.pid, self._holder = threading.RLock(), os.getpid(), 0

    def is_held(self) -> bool:
        """By this thread."""
        return self._holder == threading.get_ident()

    @contextlib.contextmanager
    def held(self) -> Iterator[None]:
        """It can be nested."""
        with self.lock:
            before, self._holder = self._holder, threading.get_ident()
            try:
                yield
            finally:
                self._holder = before


class Journal:
    """Of one folder in one attempt. Thread-safe."""

    def __init__(
        self,
        folder: Folder,
        guard: Guard,
        history: History,
        *,
        holds_secret: Callable[[bytes], object],
        artifacts: Sequence[str],
    ) -> None:
        self._root, self._artifacts, self._guard = folder.root, artifacts, guard
        handles = Handles(folder.root, writing=self._writing)
        self._recorder = Recorder(folder, handles, holds_secret=holds_secret)
        self._replay = Replay(self._recorder, handles)
        self._patterns: set[str] = set()
        # Missing files that the job has looked for. Later steps may have recorded what it concluded.
        self._history, self._entry = history, f"sought {folder.label}"
        earlier = (one for key, one in history.recorded.items() if key.startswith(self._entry))
        self._sought = set(map(os.fsdecode, earlier))
        self._handles = handles

    def has_open_files(self) -> bool:
        """As of the end of the latest call."""
        return bool(self._handles.held.keys() - self._handles.logs)

    def _seek(self, names: Iterable[str]) -> None:
        """The job may make them anew, so it goes on."""
        new = sorted(filter(self._replay.why_missing, set(names) - self._sought))
        self._require(filter(self._replay.is_released, new))  # `finish` would find these restored
        self._sought.update(new)
        for name in new[:_SOUGHT_KEPT_MAX]:
            self._history.keep(self._entry + readable(name), os.fsencode(name))
        if new:
            warn("unrestored_file", self._sentence(new[0]), once=False)

    def begin(self, call: Call) -> None:
        """Raises `Conflict` if an open file is missing."""
        with self._guard.held():
            self._recorder.pause(call.above)
            missing = self._replay.missing
            self._require(one for one in self._replay.held if not missing[one][0].is_doubtful)
            self._recorder.running.add(call)

    def end(self, call: Call, failure: object, *_: object) -> None:
        """Never fails. It takes the arguments of `__exit__`."""
        with self._guard.held():
            self._recorder.end(call)
            if failure is not None:  # its changes may be lost, so no patch can build on them
                self._recorder.patches.bases.clear()

    def repeat(self, changes: Iterable[FileChange], *, inside: Call | None, move: Move) -> None:
        """Those of a call that is replayed."""

        def placed() -> Iterator[FileChange]:
            for one in changes:
                is_link, names = stat.S_ISLNK(one.mode), self._recorder.names
                content = (
                    os.fsencode(move(os.fsdecode(one.content)))
                    if is_link
                    else move.in_file(one.content)
                )
                change = one._replace(content=content)
                yield from names.place(change, around=makers(inside)) if names else [change]

        with self._guard.held():
            self._recorder.pause(inside)
            self._replay.repeat(placed())
            # No event tells when the job reads an open file, so it must stop here.
            latest = {name: self._replay.missing[name][-1] for name in self._replay.held}
            self._require(
                name
                for name, change in latest.items()
                if change.loss in (TOO_LARGE, RELEASED) and not change.is_doubtful
            )

    def finish(self) -> None:
        """The task is about to complete. Raises `Conflict` if its result may depend on a missing file."""
        with self._guard.held():
            replay = self._replay
            if replay.missing:
                self._recorder.pause(threads.call_here())
            declared = (it for it in replay.missing for one in self._artifacts if matches(one, it))
            self._require([*replay.held, *declared, *(self._sought - self._recorder.rewritten)])
            if name := next(filter(replay.why_missing, list(replay.missing)), None):
                warn("unrestored_file", self._sentence(name), once=False)
            if self._history.recorded:
                self._handles.look()
                for name in sorted(one for one in self._handles.logs if one[:1] not in ("", "/")):
                    warn(
                        "unrestored_file",
                        f"the log {readable(name)} may lack the lines of replayed steps; keep it "
                        "on a volume",
                        once=False,
                    )

    def _require(self, names: Iterable[str]) -> None:
        for name in list(names):
            if self._replay.why_missing(name) and "cache" not in name.lower():
                refuse(
                    self._sentence(name), hint="keep such files on a volume, and start a new run"
                )

    def _sentence(self, name: str) -> str:
        why = self._replay.why_missing(name)
        return f"what an earlier attempt wrote to {readable(name)} cannot be restored: {why}"

    # --- events -------------------------------------------------------------------------------

    def on_event(self, event: str, args: tuple[Any, ...]) -> None:
        """Raises `Conflict` if it uses a missing file."""
        is_idle = not (self._recorder.running or self._replay.missing)
        is_read = event == "os.stat" or (event == "open" and not args[2] & _WRITES)
        if not is_idle and (self._replay.missing or not is_read):
            with self._guard.held():
                EVENTS[event](self, *args)

    def _author(self) -> Call:
        """Work that a call has left behind counts for the call around it."""
        lineage = (threads.call_here() or OUTSIDE).lineage()
        return next((one for one in lineage if one in self._recorder.running), OUTSIDE)

    def _name(self, given: Any, *, follows: bool = True) -> str | None:
        """Relative to the folder; None if it is elsewhere."""
        try:
            path = Path(os.fsdecode("." if given is None else given))
            path = path.resolve() if follows else path.parent.resolve() / path.name
        except (TypeError, ValueError, OSError, RuntimeError):  # a descriptor, or no valid path
            return None
        text = f"{path}/"
        return text[len(self._root) + 1 : -1] if text.startswith(f"{self._root}/") else None

    def _use(self, name: str | None, flags: int) -> None:
        if not name:
            return
        if flags & os.O_TRUNC:
            self._replay.forget(name)
        elif name in self._replay.missing:
            self._recorder.pause(threads.call_here())
            self._require([name])
        if flags & _WRITES and self._recorder.running:
            appends = flags & (os.O_APPEND | os.O_TRUNC) == os.O_APPEND
            self._recorder.claim(name, frozenset([self._author()]), appends=appends)
            if flags & os.O_TRUNC:
                self._recorder.truncate(name)

    def _on_status(self, path: Any) -> None:
        if self._replay.missing and (name := self._name(path)) in self._replay.missing:
            self._seek([name])

    def _on_chdir(self, _path: object) -> None:
        for call in self._author().lineage():
            call.has_moved = True

    def _on_open(self, path: Any, _mode: object, flags: int) -> None:
        self._use(self._name(path), flags)

    def _on_connect(self, database: Any) -> None:
        self._use(self._name(database), os.O_RDWR)

    def _on_remove(self, path: Any, folder: int) -> None:
        if folder < 0:
            self._use(self._name(path, follows=False), os.O_WRONLY | os.O_TRUNC)

    def _on_mkdir(self, path: Any, _mode: int, folder: int) -> None:
        with contextlib.suppress(TypeError, ValueError):
            if not os.path.lexists(path):
                self._on_remove(path, folder)

    def _on_rename(self, source: Any, target: Any, *folders: int) -> None:
        if max(folders) < 0:
            self._use(name := self._name(source, follows=False), os.O_RDWR)
            self._require(self._replay.below(name) if name else ())
            self._on_remove(target, -1)

    def _on_list(self, path: Any) -> None:
        missing, caller = self._replay.missing, sys._getframe(4)
        module = str(caller.f_globals.get("__name__")).partition(".")[0]
        if not missing or module in _LIST_FOR_THEMSELVES or (name := self._name(path)) is None:
            return
        self._recorder.pause(threads.call_here())
        found = self._replay.below(name)
        is_glob = module in ("glob", "pathlib") and "iterdir" not in caller.f_code.co_name
        patterns = (is_glob and self._patterns) or ["*"]
        self._require(it for it in found for one in patterns if fnmatch.filter(it.split("/"), one))

    def _on_glob(self, *given: object) -> None:
        """A glob is lazy, so its pattern counts for all later ones."""
        texts = (one for one in given if isinstance(one, str | bytes | os.PathLike))
        if self._replay.missing:
            self._patterns.add(Path(os.fsdecode([*texts][-1])).name)

    def _on_program(self, *command: object) -> None:
        self._recorder.pause(self._author())
        self._on_fork(*(words := set(_WORD.findall(str(command[:3])))))
        named = words - set(self._root.split("/"))
        self._seek(it for it in self._replay.missing if named & {".", *it.split("/")})
        self._require(self._replay.stale())

    def _on_fork(self, *words: str) -> None:
        if (call := self._author()) is not OUTSIDE:
            self._recorder.note_program(call, words)

    def _writing(self, name: str, handle: Any, data: Any, is_text: bool) -> Any:
        if os.getpid() != self._guard.pid:  # in a fork, the lock may be held for ever
            return type(handle).write(handle, data)
        with self._guard.lock:
            if self._recorder.running and not self._guard.is_held():
                with self._guard.held():
                    at = handle.tell() if is_text else None
                    self._recorder.write(name, frozenset([self._author()]), at=at)
            return type(handle).write(handle, data)


EVENTS: Final[dict[str, Callable[..., None]]] = {
    "open": Journal._on_open,
    "sqlite3.connect": Journal._on_connect,
    "os.stat": Journal._on_status,
    "os.chdir": Journal._on_chdir,
    "os.mkdir": Journal._on_mkdir,
    "os.remove": Journal._on_remove,
    "os.rename": Journal._on_rename,
    "os.listdir": Journal._on_list,
    "os.scandir": Journal._on_list,
    "glob.glob": Journal._on_glob,
    "pathlib.Path.glob": Journal._on_glob,
    "pathlib.Path.rglob": Journal._on_glob,
    "os.system": Journal._on_program,
    "subprocess.Popen": Journal._on_program,
    "os.fork": Journal._on_fork,
}
