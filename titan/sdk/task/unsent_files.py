"""The warning that calls submitted inside a task do not get the task's changes to its folder.

They get the project that the task was given: sending the folder would rebuild its environment, and change
the keys of caches and of the calls that a retry reuses.
"""

from __future__ import annotations

import functools
import logging
import os
import stat
import threading
from pathlib import Path
from typing import Final

from titan.calls.by_value import SCRIPT_MODULE
from titan.files.folder_changes import FolderChanges
from titan.files.inotify import FolderEvents, WatchBudget
from titan.spec.call_marks import LOADED_VARIABLE, UNSENT_VARIABLE
from titan.spec.file_names import readable

_log = logging.getLogger(__name__)
_WALKED_MAX: Final = 16  # a user has few inotify instances, and many tasks may wait at once
_OWN: Final = f"{SCRIPT_MODULE}.py"


class _Folder:
    def __init__(self, root: str, *, since_ns: int) -> None:
        self._lock = threading.Lock()
        self._changes = FolderChanges(root, events=None)
        self._changed = self._changed_since(since_ns)  # whether each existed before
        self._is_walked = True

    def first_change(self) -> str:
        with self._lock:
            before = self._changes
            if self._is_walked and len(before.entries) > _WALKED_MAX:
                self._is_walked = False
                self._changes = FolderChanges(before.root, events=FolderEvents(WatchBudget()))
            for name, existed in before.take().items():
                self._changed.setdefault(name, existed)
            changed, entries = self._changed, self._changes.entries
            return min(
                (one for one in changed if one != _OWN and (changed[one] or one in entries)),
                default="",
            )

    def _changed_since(self, since_ns: int) -> dict[str, bool]:
        """A folder that has changed although none of its entries has must have lost one."""
        changes, files, folders = self._changes, [], []
        for name, entry in changes.entries.items():
            if stat.S_ISDIR(entry.mode):
                folders += [name] if _has_changed(f"{changes.root}/{name}", since_ns) else []
            elif entry.ctime_ns >= since_ns:
                files.append(name)
        explained = {name.rpartition("/")[0] for name in (*files, *folders)}
        folders += [""] if _has_changed(changes.root, since_ns) else []
        found = {name: False for name in files if not changes.is_bytecode(name)}
        emptied = (one for one in folders if one not in explained and not changes.is_bytecode(one))
        return found | {f"{name or '.'}/": True for name in emptied}


def _has_changed(folder: str, since_ns: int) -> bool:
    try:
        return Path(folder).stat().st_ctime_ns >= since_ns
    except OSError:
        return True


@functools.lru_cache(maxsize=1)
def _folder(root: Path, since_ns: int, _pid: int) -> _Folder:
    return _Folder(os.fspath(root), since_ns=since_ns)


def warn_if_changed(root: Path) -> None:
    """Warn once for each call, in its log and through its result. `root` is the task's project."""
    since_ns = int(os.environ.get(LOADED_VARIABLE, "0"))
    if not since_ns or UNSENT_VARIABLE in os.environ:
        return
    if name := _folder(root, since_ns, os.getpid()).first_change():
        text = os.environ[UNSENT_VARIABLE] = (
            f"{readable(name)} has changed in the task's directory, but the calls that it submits "
            "get the project as it was uploaded; pass data as arguments, and put scratch files "
            "in $TMPDIR"
        )
        _log.warning("titan: %s", text)
