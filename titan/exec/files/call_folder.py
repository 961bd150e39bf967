"""What calls have done to their folder: whether another run may use it, and which files they leave."""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from titan.calls.by_value import SCRIPT_MODULE
from titan.exec.workspaces.workspace import Workspace
from titan.files.fileset import Found
from titan.files.folder_changes import FolderChanges
from titan.files.inotify import FolderEvents
from titan.files.mappings import stamp_next_write
from titan.project import import_roots
from titan.spec.file_names import to_name, to_text

_SCRIPT_LINK: Final = f"{SCRIPT_MODULE}.py"


class Written(NamedTuple):
    """What a call has changed in its folder."""

    files: list[Found]
    others: list[str]  # what cannot be stored, each with the reason
    mapped: Collection[str] = ()

    @property
    def names(self) -> list[str]:
        """All of it, for people."""
        return [*(one.path for one in self.files), *self.others]


class CallFolder:
    """Create it before its process starts, in a thread. Close it."""

    def __init__(self, cwd: Path, *, events: FolderEvents | None) -> None:
        self.changes = FolderChanges(os.fspath(cwd), events=events)
        self._own = {_SCRIPT_LINK, *import_roots.aliases(self.changes.root)}  # Titan changes them
        # By name, whether it existed before:
        self._since_load: dict[str, bool] = {}
        self._unreported: dict[str, bool] = {}

    def mark_loaded(self) -> None:
        """Imports and `setup` have run. What they have made belongs to the process."""
        self._refresh()
        self._since_load.clear()

    def first_change(self) -> str:
        """A path that calls have added, changed or removed; "" if there is none."""
        self._refresh()
        return min(self._lasting(self._since_load), default="")

    def take_written(self) -> Written | None:
        """What has changed since the last call of this method."""
        self._refresh()
        if not self._unreported:
            return None
        changed, self._unreported = self._unreported, {}
        return self._written(self._lasting(changed))

    def written_in(self, workspace: Workspace) -> Written | None:
        """How it differs from what the workspace was given. For a call whose own process has ended."""
        before, entries = workspace.mtimes or {}, self.changes.entries
        provided = tuple(f"{name}/" for name in workspace.provided)
        changed = [
            name
            for name, one in entries.items()
            if stat.S_ISREG(one.mode)
            and before.get(name) != one.mtime_ns
            and not (one.mtime_ns <= workspace.provided_ns and f"{name}/".startswith(provided))
            and not self.changes.is_bytecode(name)
        ]
        return self._written([*changed, *(before.keys() - entries.keys())])

    def _refresh(self) -> None:
        for name, existed in self.changes.take().items():
            if name not in self._own:
                self._since_load.setdefault(name, existed)
                self._unreported.setdefault(name, existed)

    def _lasting(self, changed: dict[str, bool]) -> list[str]:
        return [one for one, existed in changed.items() if existed or one in self.changes.entries]

    def _written(self, names: Iterable[str]) -> Written | None:
        files, others = [], []
        for name in sorted(names):
            path, one = to_text(name), self.changes.entries.get(name)
            if one is None:
                others.append(f"{path} (deleted)")
            elif stat.S_ISREG(one.mode):
                source = Path(self.changes.root, name)
                files.append(Found(path, source, one.mode & 0o777, one.size, False, one.mtime_ns))
            elif stat.S_ISLNK(one.mode):
                others.append(f"{path} (a link)")
        if not (files or others):
            return None
        return Written(files, others, self.changes.mapped())


def copied(found: Sequence[Found], *, to: Path, mapped: Collection[str]) -> list[Found]:
    """Copies for the cache, because the next call may change the files. Blocks. Raises `OSError`."""
    to.mkdir(parents=True, exist_ok=True)
    copies = []
    for number, one in enumerate(found):
        if to_name(one.path) in mapped:
            stamp_next_write(os.fspath(one.source))
        copy = shutil.copyfile(one.source, to / str(number))
        os.utime(copy, ns=(one.mtime_ns, one.mtime_ns))
        copies.append(one._replace(source=copy, size=copy.stat().st_size))
    return copies
