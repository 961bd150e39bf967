"""What git knows about a project: tracked files, submodules and Git LFS pointers. Never changes it."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from titan.common.user_log import warn
from titan.errors import InvalidSpec
from titan.project.outer_rules import work_tree_of
from titan.spec.file_names import readable

_TIMEOUT_S: Final = 60.0
_SUBMODULE_MODE: Final = "160000"
_POINTER: Final = b"version https://git-lfs.github.com/spec/v1\n"
_POINTER_BYTES: Final = range(120, 1024)
_NAMES_SHOWN: Final = 5
# Set inside git hooks, where they would make a submodule look like its parent.
_HOOK_VARIABLES: Final = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE")


class Index(NamedTuple):
    """Paths relative to the project."""

    files: set[str]
    missing_submodules: list[str]


def read_index(root: Path) -> Index:
    """The index of the project and of its submodules; empty outside a repository."""
    index = Index(set(), [])
    waiting = [""] if work_tree_of(root) is not None else []
    while waiting:
        folder = waiting.pop()
        for row in _git(root / folder, "ls-files", "--stage", "-z"):
            name = folder + row.partition("\t")[2]
            if row.startswith(_SUBMODULE_MODE):
                if (root / name / ".git").exists() and not (root / name).is_symlink():
                    waiting += [] if name.endswith("./") else [f"{name}/"]
                else:
                    index.missing_submodules.append(name)
            index.files.add(name)
    return index


def refuse_missing_submodules(names: Sequence[str]) -> None:
    """Raise `InvalidSpec` if there are any."""
    if names:
        raise InvalidSpec(
            f"git submodules are not initialized: {_listed(names)}",
            hint="run `git submodule update --init --recursive`, or list them in .titanignore",
        )


def refuse_lfs_pointers(root: Path, files: Iterable[tuple[str, int]]) -> None:
    """Raise `InvalidSpec` if any of these files, given with their sizes, is an unfetched LFS pointer."""
    known = {"": any(map(_names_lfs, (root, *root.parents)))}

    def uses_lfs(folder: str) -> bool:  # elsewhere a pointer is data, such as a test fixture
        unknown = []
        while folder not in known:
            unknown.append(folder)
            folder = folder.rpartition("/")[0]
        for inner in reversed(unknown):
            known[inner] = known[folder] or _names_lfs(f"{root}/{inner}")
            folder = inner
        return known[folder]

    small = (name for name, size in files if size in _POINTER_BYTES)
    suspects = (name for name in small if uses_lfs(name.rpartition("/")[0]))
    if names := [name for name in suspects if _is_pointer(root / name)]:
        raise InvalidSpec(
            f"Git LFS files have not been downloaded: {_listed(names)}",
            hint="run `git lfs pull`, or list them in .titanignore",
        )


def _is_pointer(path: Path) -> bool:
    try:
        with path.open("rb", buffering=0) as file:
            return file.read(len(_POINTER) + 1).replace(b"\r", b"").startswith(_POINTER)
    except OSError:
        return False  # packing reports it


def _names_lfs(folder: str | Path) -> bool:
    file = f"{folder}/.gitattributes"
    try:
        return os.path.isfile(file) and b"filter=lfs" in Path(file).read_bytes()  # noqa: PTH113 - speed
    except OSError:
        return False


def _git(folder: Path, *arguments: str) -> list[str]:
    command = ["git", "-C", str(folder), "-c", "core.fsmonitor=", *arguments]
    env = {name: value for name, value in os.environ.items() if name not in _HOOK_VARIABLES}
    try:
        done = subprocess.run(
            command, capture_output=True, env=env, timeout=_TIMEOUT_S, check=False
        )
    except (OSError, subprocess.SubprocessError) as error:
        problem = str(error)
    else:
        if not done.returncode:
            return os.fsdecode(done.stdout).split("\0")[:-1]
        problem = done.stderr.decode(errors="replace").partition("\n")[0]
    warn(
        "unreadable_git",
        f"cannot list the files that git tracks, so only ignore rules apply: {problem}",
        once=False,
    )
    return []


def _listed(names: Sequence[str]) -> str:
    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    return ", ".join(map(readable, sorted(names)[:_NAMES_SHOWN])) + more
