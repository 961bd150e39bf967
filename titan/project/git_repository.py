"""The user's own `.git`, which is uploaded only if `.titanignore` has the line `!.git`."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

_RULE: Final = re.compile(rb"(?m)^(?:\xef\xbb\xbf)?!/?\.git/?[ \r]*$")


def is_sent(root: Path) -> bool:
    """Whether the project has one and asks for it."""
    try:
        return bool(_RULE.search((root / ".titanignore").read_bytes())) and (root / ".git").exists()
    except OSError:
        return False


def repository_files(root: Path) -> dict[str, Path]:
    """By their names in the bundle. No ignore rule applies to them."""
    if not is_sent(root):
        return {}
    found = [Path(top, name) for top, _, names in os.walk(root / ".git") for name in names]
    files = (one for one in found or [root / ".git"] if one.is_file())  # a worktree has a file
    return {one.relative_to(root).as_posix(): one for one in files}
