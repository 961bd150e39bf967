"""Tells projects apart, so that a name which Titan derives for one replaces no work of another."""

from __future__ import annotations

import contextlib
import re
import subprocess
from pathlib import Path
from typing import Final

from titan.limits import LABEL_VALUE_CHARS_MAX
from titan.project.outer_rules import work_tree_of
from titan.spec.file_names import readable

_TIMEOUT_S: Final = 10.0
_SCHEME_AND_USER: Final = re.compile(r"^(\w[\w+.-]*://)?(.*@)?")


def identity_of(folder: Path) -> str:
    """The folder's place in its Git repository, which all clones share, or else its path. Blocks."""
    folder = folder.resolve()
    name = str(folder)
    if (top := work_tree_of(folder)) and (origin := _origin_of(top)):
        if origin.startswith("/"):  # a clone of a local clone, as a sync makes one
            origin = _origin_of(Path(origin)) or origin
        name = str(origin / folder.relative_to(top))
    return " ".join(readable(name).split())[-LABEL_VALUE_CHARS_MAX:]


def names_of(place: Path) -> tuple[str, str]:
    """What the project of a folder or file may be known as: its path counts too. Blocks."""
    folder = (place if place.is_dir() else place.parent).resolve()
    return identity_of(folder), str(folder)


def _origin_of(top: Path) -> str:
    """The same over HTTPS and SSH, and without credentials; "" if there is none."""
    command = ["git", "-C", str(top), "config", "--get", "remote.origin.url"]
    url = ""
    with contextlib.suppress(OSError, subprocess.SubprocessError):
        done = subprocess.run(command, capture_output=True, timeout=_TIMEOUT_S, check=False)
        url = done.stdout.decode(errors="replace").strip()
    return _SCHEME_AND_USER.sub("", url).replace(":", "/").rstrip("/").removesuffix(".git")
