"""Files that a job writes and nobody keeps: undeclared ones, and those above the project's copy."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from typing import Final

from titan.calls.by_value import SCRIPT_MODULE
from titan.exec.functions.protocol import (
    COMPILES_FILE_NAME,
    NO_RETRY_FILE_NAME,
    NOTES_FILE_NAME,
    UNFINISHED_FILE_NAME,
)
from titan.exec.launch.command_line import CALL_FILE_NAME
from titan.exec.workspaces.workspace import Workspace
from titan.files import outage_marker
from titan.files.given_files import GIVEN_ARTIFACTS, GIVEN_CHECKPOINT, SAVES
from titan.spec.file_names import named

SCRIPT_LINK: Final = f"{SCRIPT_MODULE}.py"
OWN_FOLDERS: Final = frozenset(("cwd", "tmp", "checkpoint"))
# What Titan writes into a workspace, beside those folders.
_OWN_FILES: Final = re.compile(
    "|".join(
        (
            *(CALL_FILE_NAME, UNFINISHED_FILE_NAME, NOTES_FILE_NAME, NO_RETRY_FILE_NAME),
            *(GIVEN_ARTIFACTS, GIVEN_CHECKPOINT, SAVES, outage_marker.NAME, COMPILES_FILE_NAME),
            r"output(\.line|\.pipe)?|command|git-trace|exit-code|left-running|value-.{32,}",
        )
    )
)
_OF_TOOLS: Final = re.compile(r"(?:^|/)(?:\.|node_modules\b)|\.(?:egg-info|pyc)$")


def is_own_file(name: str) -> bool:
    """Whether Titan writes a file of this name into a workspace."""
    return _OWN_FILES.fullmatch(name) is not None


def names_above(workspace: Workspace) -> list[str]:
    """What others than Titan have put beside the project's copy, as the job names it."""
    try:
        if workspace.has_same_entries():
            return []
        with os.scandir(workspace.root) as entries:
            return sorted(
                f"../{one.name}"
                for one in entries
                if one.name not in OWN_FOLDERS
                and (one.is_dir(follow_symlinks=False) or not is_own_file(one.name))
            )
    except OSError:
        return []


def names_inside(workspace: Workspace) -> list[str]:
    """What a call whose own process has ended has added to the project's copy or changed in it."""
    if workspace.mtimes is None or workspace.cwd.is_symlink():
        return []
    try:
        copy = workspace.copy
        names = os.listdir(workspace.cwd) if copy is None else copy.written()  # noqa: PTH208
        return sorted(
            name
            for name in names
            if name.rpartition("/")[2] not in ("__pycache__", SCRIPT_LINK)
            and not any(f"{one}/".startswith(f"{name}/") for one in workspace.provided)
            and not (name.startswith(".titan") or _is_empty(f"{workspace.cwd}/{name}"))
        )
    except OSError:
        return []


def outputs_inside(workspace: Workspace) -> list[str]:
    """As `names_inside` for a command, without the hidden and temporary files of its tools."""
    if workspace.copy is None or workspace.copy.is_untouched():
        return []
    return [
        name
        for name in names_inside(workspace)
        if not (_OF_TOOLS.search(name) or os.path.islink(f"{workspace.cwd}/{name}"))  # noqa: PTH114
    ]


def _is_empty(path: str) -> bool:
    """Whether it is a folder without entries, such as modules make when they are imported."""
    try:
        with os.scandir(path) as entries:
            return next(entries, None) is None
    except OSError:
        return False


def remark_of_call(names: Sequence[str]) -> str:
    """Goes with the finding `CALL_FILES_DROPPED`."""
    return f"it changed files that are not kept: {named(names)}"


def remark_inside(names: Sequence[str]) -> str:
    """About the result of `outputs_inside`; "" if it is empty."""
    return (
        f"files that it wrote are not kept without artifacts.out: {named(names)}" if names else ""
    )


def remark_above(names: Sequence[str]) -> str:
    """About the result of `names_above`; "" if it is empty."""
    text = f"it wrote {named(names)}, but only files inside the project's folder can be kept"
    return text if names else ""
