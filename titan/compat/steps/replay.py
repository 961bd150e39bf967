"""Makes the recorded changes of files again, and knows those that are *missing*.

A change is missing if it has no content, if the file is not as it had found it, or until all of its authors
have been replayed. Many jobs never look at such a file again, so only a use of it is refused.
"""

from __future__ import annotations

import contextlib
import stat
from collections.abc import Iterable, Iterator
from typing import Final

from titan.common.user_log import warn
from titan.compat.steps.changes import ABSENT
from titan.compat.steps.handles import Handles
from titan.compat.steps.patches import Patch
from titan.compat.steps.recorder import Recorder, database_of
from titan.compat.steps.versions import RELEASED
from titan.sdk.task.files.changes import FileChange
from titan.spec.file_names import readable

_SHARED: Final = "concurrent code that has not been replayed may have written it too"


class Replay:
    """Of one attempt. Use it from one thread at a time."""

    def __init__(self, recorder: Recorder, handles: Handles) -> None:
        self._recorder, self._handles = recorder, handles
        self.missing: dict[str, list[FileChange]] = {}
        self.held: set[str] = set()  # the missing files that were open: no event tells of a use
        self._replayed: dict[str, frozenset[str]] = {}  # by the ID of a change
        self._outdated: dict[str, int | None] = {}  # the version of each that lacks the change

    def repeat(self, changes: Iterable[FileChange]) -> None:
        """Those of one record."""
        written = set[str]()
        for change in changes:
            name, known = change.path, self._replayed.get(change.id)
            self._replayed[change.id] = change.replayed.union(known or ())
            if known is None:
                self._recorder.settle([name])
                self.missing.setdefault(name, []).append(change)
            while self._apply_next(name):
                written.update(parents_of(name), [name, change.twin])
            if not self.missing.get(name):
                self.forget(name)
                continue
            if change.loss == RELEASED and database_of(name) not in self._handles.held:
                # A library in C reads without an event, and must not find an older version.
                with contextlib.suppress(OSError):
                    self._handles.file(name).apply(change._replace(mode=0))
                written.add(name)
            version = self._handles.file(name).unmarked_version()
            self._outdated[name] = None if version == change.mtime_ns else version
            if database_of(name) in self._handles.held:
                self.held.add(name)
        names = self._recorder.names
        self._recorder.scan(but=written.union(names.links if names else ()))

    def _apply_next(self, name: str) -> bool:
        waiting, marks = self.missing.get(name, []), self._recorder.marks
        file = self._handles.file(name)
        for at, change in enumerate(waiting):
            is_folder = stat.S_ISDIR(change.mode)
            if change.loss or not self._is_ready(change):
                continue
            is_append = change.offset is not None
            replaces = not is_append and at > 0 and waiting[at - 1].after == change.before
            replaces = replaces and all(map(self._is_ready, waiting[:at]))
            fits = at == 0 if is_append else marks.get(name, "") == change.before
            if not (fits or replaces or is_folder or not change.mode):
                continue
            if (whole := change.completed(file) if isinstance(change, Patch) else change) is None:
                continue
            self._recorder.patches.bases.pop(name, None)
            del waiting[0 if replaces else at : at + 1]
            if is_append and name not in marks and file.has_appended(change):
                return True
            twin = self._handles.file(change.twin) if change.twin else None
            try:
                if twin and not is_append and name not in self._handles.held:
                    file.leave_links(unless=None if change.twin == name else twin)
                file.apply(whole)
                if twin:
                    file.link_to(twin)
            except OSError as error:
                waiting.append(change._replace(loss=f"it cannot be written ({error.strerror})"))
            marks[name] = file.mark()
            if change.is_of_handle:
                self._handles.skip_to_end(name)
            return True
        return False

    def _is_ready(self, change: FileChange) -> bool:
        return change.authors <= self._replayed[change.id]

    def forget(self, name: str) -> None:
        """Its earlier content no longer matters."""
        self.missing.pop(name, None)
        self._outdated.pop(name, None)
        self.held.discard(name)

    def why_missing(self, name: str) -> str:
        """Returns "" if it is not, also because the job has made it again."""
        if not (waiting := self.missing.get(name)):
            return ""
        mark = (file := self._handles.file(name)).mark()
        # An open file is often changed in the middle, which the mark of a large one does not show.
        is_remade = mark == waiting[-1].after and (mark == ABSENT or name not in self.held)
        if outdated := self._outdated.get(name):
            is_remade = is_remade and file.unmarked_version() != outdated
        if not is_remade and all(one.is_doubtful for one in waiting):
            if not any(one.loss for one in waiting):
                is_remade = name in self._recorder.rewritten
            elif is_remade := database_of(name) in self._recorder.of_caller:
                warn(
                    "unrestored_file",
                    f"{readable(database_of(name))} is not restored, because code beside the steps "
                    "writes it; if replayed steps had written it too, it lacks their part",
                )
        if is_remade:
            self.forget(name)
            return ""
        first = waiting[0]
        return first.loss or ("it had other contents before" if self._is_ready(first) else _SHARED)

    def is_released(self, name: str) -> bool:
        """Tell whether the missing file lacks a version that a later step has superseded."""
        return any(change.loss == RELEASED for change in self.missing.get(name, ()))

    def below(self, folder: str) -> list[str]:
        """The missing paths that a listing or a move of the folder would show."""
        return [one for one in self.missing if folder in parents_of(one)]

    def stale(self) -> list[str]:
        """The missing files of which a program would find an older version, or miss a released one."""
        return [
            name
            for name in self.missing
            if self.is_released(name) or self._handles.file(name).mark() != ABSENT
        ]


def parents_of(name: str) -> Iterator[str]:
    """Up to the job's folder, which is ""."""
    while name:
        name = name.rpartition("/")[0]
        yield name
