"""Where the files that jobs name lie in their bundle: stable, free of collisions, easy to recognise."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterable
from pathlib import Path

from titan.spec.file_names import readable


def lay_out(sources: Iterable[Path], *, base: Path | None = None) -> dict[Path, str]:
    """Each source → its path in the bundle, relative to the folder that all of them share.

    Files beside one another stay beside one another, so imports between them work. Names are text, since
    declarations name them. `base` joins the
    search for the shared folder: with it the layout does not depend on which files are named.
    """
    absolute = {source: os.path.abspath(source) for source in sources}  # noqa: PTH100
    if not absolute:
        return {}
    folders = [os.path.dirname(path) for path in absolute.values()]  # noqa: PTH120
    if base is not None and all(path.startswith(f"{base}{os.sep}") for path in absolute.values()):
        folders.append(str(base))
    shared = os.path.commonpath(folders)
    return {source: readable(os.path.relpath(path, shared)) for source, path in absolute.items()}


def is_no_project(folder: Path) -> bool:
    """Whether the folder is never uploaded whole: a home, what lies above it, or the temporary folder."""
    home = Path(os.path.expanduser("~")).resolve()  # noqa: PTH111 - never raises
    return home.is_relative_to(folder) or folder == Path(tempfile.gettempdir()).resolve()
