"""Which files of a project travel: everything but what ignore files name.

`.gitignore` and `.titanignore` count in every folder, as git reads them; `.titanignore` is read after
`.gitignore`, so `!path` in it brings something back. Inside a git repository those of the folders above
count too, and the rules that are git's alone (`outer_rules.py`). `.git`, `.venv`, `__pycache__` and Titan's
own data never travel; other virtual environments only when a rule brings them back. Only `.titanignore`
excludes a file that git tracks, or a `.env`. Credentials (`private_files.py`) count as if a `.gitignore`
named them.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Container, Iterable, Iterator
from itertools import accumulate
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from titan.common.user_log import warn
from titan.files import data_folders
from titan.project.git_index import read_index, refuse_missing_submodules
from titan.project.ignore_rules import (
    IGNORE_FILES,
    Rules,
    is_ignored,
    leads_to_wanted,
    line_for,
    rules_of,
)
from titan.project.outer_rules import outer_files, outer_rules, outer_titan_rules
from titan.project.private_files import DOTENV, can_be_sealed, is_credential

if TYPE_CHECKING:
    from titan.project.watch import ProjectWatch


CHOICES: Final = ("uv.lock", "poetry.lock", "pdm.lock", "pylock.toml", ".python-version")
_NEVER: Final = frozenset({".git", ".venv", "__pycache__"})
# After `python -m venv .`, the user's own files lie beside these.
_OF_ENVIRONMENT: Final = frozenset(
    {
        "bin",
        "etc",
        "include",
        "lib",
        "lib64",
        "man",
        "share",
        "nltk_data",
        "pyvenv.cfg",
        "CACHEDIR.TAG",
    }
)


class _Folder(NamedTuple):
    """A folder to look into, and what the rules say of it (as `is_ignored`)."""

    name: str  # relative to the root, "" or ending in "/"
    rules: tuple[Rules, ...]
    verdict: bool | None = None  # True: only what is brought back by its path travels


def walk(
    root: Path,
    *,
    watch: ProjectWatch | None = None,
    ignored: list[str] | None = None,
    missing: list[str] | None = None,
    withheld: list[str] | None = None,
    only: Collection[str] | None = None,
) -> Iterator[tuple[str, os.stat_result]]:
    """Names relative to `root`, with "/", of what travels; directories only when they are empty.

    Links are not followed. Iterative, so no depth of folders is too deep. What vanishes meanwhile is passed
    over. Raises `OSError` for a folder that cannot be read, `InvalidSpec` for an uninitialized submodule.
    `ignored` gets the names that a rule excludes; those of folders end in "/". `missing` gets the
    uninitialized submodules, which are then no error. `withheld` gets the credentials that stay at home.
    With `only`, no other files travel, and only `.titanignore` excludes one of these.
    """
    credentials: list[str] = []
    if only is not None:
        yield from _walk(root, (), only=_with_folders(only), watch=watch, withheld=credentials)
        if withheld is not None:
            withheld += credentials
        return
    if watch is not None:
        watch.depends_on(outer_files(root.absolute()))
    index = read_index(root.absolute())
    seen: set[str] = set()
    rules, ignored = outer_rules(root), [] if ignored is None else ignored
    for name, about in _walk(root, rules, watch=watch, ignored=ignored, withheld=credentials):
        seen.add(name)
        yield name, about
    if rest := _with_folders(index.files - seen):
        for name, about in _walk(root, outer_titan_rules(root.absolute()), only=rest, watch=watch):
            if name in index.files and name not in seen:
                seen.add(name)
                yield name, about
        if watch is not None:
            watch.missing(rest - seen)
    for name in (one for one in ignored if one.rpartition("/")[2] == DOTENV and one not in seen):
        if can_be_sealed(root / name) and _is_only_for_git(root, name):
            yield name, os.lstat(root / name)
    if withheld is not None:
        withheld += (name for name in credentials if name not in seen)
    submodules = [name for name in index.missing_submodules if name in seen]
    if missing is None:
        refuse_missing_submodules(submodules)
    else:
        missing += submodules


def _is_only_for_git(root: Path, name: str) -> bool:
    """Whether Git's rules name this file itself, and no `.titanignore` does."""
    root, every, own = root.absolute(), outer_rules(root), outer_titan_rules(root.absolute())
    for parent in reversed(Path(name).parents):
        below = f"{parent}/".removeprefix("./")
        if below and is_ignored(below, every):
            return False
        every = (*every, *rules_of(root / parent, below=below))
        own = (*own, *rules_of(root / parent, below=below, files=IGNORE_FILES[-1:]))
    return bool(is_ignored(name, every)) and not is_ignored(name, own)


def ignored_choices(root: Path, folders: Iterable[str]) -> dict[str, Path | bytes]:
    """The files in and above these folders that fix an environment's versions, and that Git ignores."""
    places = {one for folder in folders for one in (Path(folder), *Path(folder).parents)}
    names = sorted(str(place / name) for place in places for name in CHOICES)
    return {
        name: root / name
        for name in names
        if os.path.isfile(root / name) and _is_only_for_git(root, name)  # noqa: PTH113 - never raises
    }


def _with_folders(names: Iterable[str]) -> set[str]:
    found: set[str] = set()
    for name in names:
        found.update(accumulate(name.split("/"), "{}/{}".format))
    return found


def _walk(
    root: Path,
    outer: tuple[Rules, ...],
    *,
    watch: ProjectWatch | None,
    only: Container[str] | None = None,
    ignored: list[str] | None = None,
    withheld: list[str] | None = None,
) -> Iterator[tuple[str, os.stat_result]]:
    """With `only`, just these paths are visited, and `.gitignore` does not apply."""
    files = IGNORE_FILES if only is None else IGNORE_FILES[-1:]
    waiting = [_Folder("", outer)]
    while waiting:
        folder = waiting.pop()
        here = root / folder.name
        if watch is not None:
            watch.entering(folder.name)
        try:
            found = data_folders.entries(here, is_top=not folder.name)
        except FileNotFoundError:
            if not folder.name:
                raise
            continue
        if folder.verdict is None and _is_environment(here, found):
            parts = ", ".join(sorted(_OF_ENVIRONMENT.intersection(one.name for one in found)))
            found = [one for one in found if one.name not in _OF_ENVIRONMENT]
            if all(one.name.startswith(".") for one in found):
                if ignored is not None and folder.name:
                    ignored.append(folder.name)
                continue
            warn("ignored_paths", f"{here} is also a virtual environment, so jobs lack its {parts}")
        rules = folder.rules
        if not folder.verdict:
            if any(entry.name.lower() in files for entry in found):
                rules = (*rules, *rules_of(here, below=folder.name, files=files))
            if not found and folder.name:
                if not data_folders.is_data(here):
                    yield folder.name.rstrip("/"), os.lstat(here)
                elif not data_folders.is_only_data(here):
                    warn(
                        "ignored_paths",
                        f"{here} contains Titan's data: other files in it are not uploaded either",
                        once=False,
                    )
        if watch is not None:
            watch.entered(folder.name, rules, (entry.name for entry in found))
        for entry in (one for one in found if only is None or folder.name + one.name in only):
            is_dir = entry.is_dir(follow_symlinks=False)
            name = f"{folder.name}{entry.name}"
            verdict = is_ignored(f"{name}/" if is_dir else name, rules)
            if entry.name in _NEVER or (verdict and not (is_dir and leads_to_wanted(name, rules))):
                if ignored is not None:
                    ignored.append(f"{name}/" if is_dir or entry.is_dir() else name)
                continue
            if is_dir:
                waiting.append(_Folder(f"{name}/", rules, verdict))
                continue
            try:
                about = entry.stat(follow_symlinks=False)
            except FileNotFoundError:
                continue
            if verdict is False or not _withhold(name, entry.path, about, into=withheld):
                yield name, about


def _withhold(name: str, path: str, about: os.stat_result, *, into: list[str] | None) -> bool:
    """Add a credential to the list, if there is one. Return whether it was added."""
    if into is None or not stat.S_ISREG(about.st_mode):
        return False
    if not is_credential(
        name, source=path, size=about.st_size, is_private=not about.st_mode & 0o077
    ):
        return False
    into.append(name)
    return True


def is_left_out(name: str, rules: tuple[Rules, ...], *, is_dir: bool) -> bool:
    """Whether `walk` passes over an entry of a folder with these rules, unless git tracks it."""
    if (base := name.rpartition("/")[2]) in _NEVER:
        return True
    if base == DOTENV and not is_dir:
        return False  # only a walk can tell
    verdict = is_ignored(f"{name}/" if is_dir else name, rules)
    return bool(verdict) and not (is_dir and leads_to_wanted(name, rules))


def how_to_include(name: str) -> str:
    """What to do so that a file of a project travels, which does not."""
    never = next((part for part in name.split("/") if part in _NEVER), None)
    if never is not None:
        return f"{never} is never uploaded: move the file out of it"
    return (
        f"an ignore rule excludes it: add the line '{line_for(name)}' to the project's .titanignore"
    )


def _is_environment(folder: Path, found: list[os.DirEntry[str]]) -> bool:
    """Whether it is a virtual environment that uses a Python of this machine."""
    is_one = any(entry.name == "pyvenv.cfg" for entry in found)
    return is_one and (folder / "bin" / "python").is_symlink()
