"""Temporary folders and files that code around a call has made. A retry makes them under other names.

Such an entry is recognized by its maker, its kind and the length of its name. Several alike are told apart
only if they are `TemporaryDirectory` objects, by their order.
"""

from __future__ import annotations

import contextlib
import os
import weakref
from pathlib import Path

from titan.sdk.task.files.changes import FileChange, Origin


class RandomNames:
    """Of the temporary folder `root`. A maker is the ID of a call; `outside` has made what is there."""

    def __init__(self, root: str, *, outside: str) -> None:
        self._root, self._outside = Path(root), outside
        self._makers: dict[str, str] = {}
        self.links: dict[str, str] = {}  # from earlier names to those of this attempt
        with contextlib.suppress(OSError):
            self._makers = {one.name: outside for one in self._root.iterdir()}

    def note(self, name: str, *, maker: str | None) -> None:
        """The path has changed; None: it was removed."""
        if maker is None:
            self._makers.pop(name, None)
        elif "/" not in name:
            self._makers.setdefault(name, maker)

    def origin(self, name: str, *, around: list[str], is_ordered: bool) -> Origin | None:
        """None unless one of the calls `around` its author has made the top of the path."""
        top = name.partition("/")[0]
        if (maker := self._makers.get(top, "")) not in around:
            return None
        alike, has_order = self._alike(top, maker, is_folder=top != name)
        if top not in alike:
            return None
        is_known = len(alike) == 1 or (has_order and is_ordered)
        return Origin(maker == self._outside, alike.index(top) if is_known else None, len(alike))

    def place(self, change: FileChange, *, around: list[str]) -> list[FileChange]:
        """The change under this attempt's name, or a lost one under each name that it may have."""
        top, slash, rest = change.path.partition("/")
        if top in self.links:
            return [change._replace(path=self.links[top] + slash + rest)]
        if (origin := change.origin) is None or os.path.lexists(self._root / top):
            return [change]
        makers = (one for one in around if (one == self._outside) == origin.is_outside)
        found = (self._alike(top, one, is_folder=bool(slash))[0] for one in makers)
        if not (alike := next(filter(None, found), None)):
            return [change]
        if origin.place is None or len(alike) != origin.among:
            lost = change._replace(loss="its temporary folder cannot be told from others")
            return [lost._replace(id=lost.id + it, path=it + slash + rest) for it in (top, *alike)]
        self.links[top] = alike[origin.place]
        with contextlib.suppress(OSError):  # for the paths in recorded results
            (self._root / top).symlink_to(self.links[top])
        return self.place(change, around=around)

    def _alike(self, top: str, maker: str, *, is_folder: bool) -> tuple[list[str], bool]:
        """Their names, and whether those are in the order in which they were made."""
        own = (name for name, one in self._makers.items() if one == maker and len(name) == len(top))
        names = [name for name in own if (self._root / name).is_dir() == is_folder]
        cleanups = list(vars(weakref.finalize)["_registry"].values()) if len(names) > 1 else []
        paths = (one.args[0] for one in cleanups if one.args and type(one.args[0]) is str)
        ordered = [name for one in paths if (name := Path(one).name) in names]
        return (ordered, True) if len(ordered) == len(names) else (names, False)
