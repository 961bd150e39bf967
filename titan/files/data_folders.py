"""Titan's own data directories (of masters, workers and `titan up`): marked, recognised, never packed.

They may lie inside a project, under any name. One is recognised by its mark or, when it was made before
there were marks, by the files that are always there, and nothing in it travels: there are keys in it. A
project may also be a data directory itself; then only the names that Titan gives stay. Whoever adds a name
to a data directory adds it here.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final, NamedTuple

from titan.errors import UserError

MARK: Final = ".titan-data"
CREDENTIALS: Final = "tls"  # certificate and key of a master or worker in a safe cluster
KEYRING: Final = "keyring.json"  # the keys of a safe cluster, on its masters
NODE_WORKER: Final = "worker"  # in the data of a master that also runs jobs
_GIT: Final = ".gitignore"
_TEXT: Final = (
    "Titan keeps its data in this folder. The data does not travel with projects or jobs.\n"
)


class _Kind(NamedTuple):
    """What one program keeps: the names that are always there, and patterns of all that it writes."""

    signs: tuple[str, ...]
    names: tuple[str, ...]


_KINDS: Final = (
    _Kind(  # a master
        ("identity.json", "raft"),
        (
            "identity.json*",
            "raft",
            "blobs",
            "history",
            "peers.json*",
            "launched",
            NODE_WORKER,
            f"{NODE_WORKER}.log*",
            "restoring",
            CREDENTIALS,
            "keyring.*",
        ),
    ),
    _Kind(  # a worker
        ("worker-id", "lock"),
        (
            *("worker-id*", "lock", "outbox*", "logs", "work", "bundles", "environments"),
            *("private", "files", "scratch", "containers", "layers", "wardens", CREDENTIALS),
            *("transient", "left", "volumes", "proxy", "installers", "users", "port-uses"),
            *("masters.json*", "pythons", "releases"),
        ),
    ),
    _Kind(
        ("ports.json", "master-1"),
        ("ports.json", "up.lock", "up.stop", "up.log", "master-[0-9]*", "worker-[0-9]*"),
    ),  # titan up
)
_KEYS: Final = _Kind(  # credentials, those of people too
    ("roots.pem", "certificate-and-key.pem"), ("roots.*", "certificate-and-key.*", "masters")
)
_CLOSED: Final = (
    *_KINDS[:2],
    _KEYS,
)  # below a project, nothing in these travels, whatever its name
_ANY: Final = (MARK, *(name for kind in _KINDS for name in kind.names))


def mark(folder: Path) -> None:
    """Mark a data directory, and keep it out of git. Raises `OSError`.

    One that people share with files of their own stays as it is, and is known by its content.
    """
    names = frozenset(os.listdir(folder))  # noqa: PTH208 - names only
    if MARK in names or _without(names, _ANY):
        return
    (folder / MARK).write_text(_TEXT)
    (folder / _GIT).write_text("".join(f"/{name}\n" for name in (_GIT, *_ANY)))


def is_data(folder: str | os.PathLike[str]) -> bool:
    """Whether Titan keeps data in this folder, alone or beside files of others."""
    here = Path(folder)
    signs = ((MARK,), *(kind.signs for kind in (*_KINDS, _KEYS)))
    return any(all(os.path.lexists(here / name) for name in names) for names in signs)


def is_master_data(folder: Path) -> bool:
    """Whether a master keeps its data in this folder, or has left its keys there."""
    signs = (_KINDS[0].signs, (KEYRING,))
    return any(all(os.path.lexists(folder / name) for name in names) for names in signs)


def is_only_data(folder: str | os.PathLike[str]) -> bool:
    """Whether it is Titan's data and nothing else."""
    try:
        return is_data(folder) and not entries(folder, is_top=True)
    except PermissionError:
        return True  # a worker's, as the jobs of `--run-as` see it


def foreign(names: Iterable[str], *, is_top: bool) -> frozenset[str]:
    """Of all the names in a folder, those that may travel. `is_top`: it is the project's own folder."""
    found = frozenset(names)
    if not is_top and (MARK in found or any(found.issuperset(one.signs) for one in _CLOSED)):
        return frozenset()
    if MARK in found:
        left = _without(found, _ANY)
        return left if left != {_GIT} else frozenset()
    for kind in (*_KINDS, _KEYS):
        if found.issuperset(kind.signs):
            found = _without(found, kind.names)
    return found


def _without(names: frozenset[str], patterns: Iterable[str]) -> frozenset[str]:
    return frozenset(n for n in names if not any(fnmatchcase(n, one) for one in patterns))


def entries(folder: str | os.PathLike[str], *, is_top: bool) -> list[os.DirEntry[str]]:
    """What a folder holds, by name, without Titan's data. Raises `OSError`.

    Whoever collects files of a project or of a job looks at folders through this alone. `is_top`: it is the
    project's, or the job's, own folder.
    """
    with os.scandir(folder) as listing:
        found = sorted(listing, key=lambda entry: entry.name)
    kept = foreign((entry.name for entry in found), is_top=is_top)
    return found if len(kept) == len(found) else [one for one in found if one.name in kept]


def refuse(folder: Path) -> None:
    """Raise `UserError` for a folder that is nothing but Titan's data."""
    if is_only_data(folder):
        raise UserError(
            f"{folder} contains only Titan's own data, which is never uploaded",
            hint="keep each project in its own folder",
        )


def user_state_folder() -> Path:
    """Return where commands keep what must last. Unlike `~/.config`, people do not publish it."""
    base = os.environ.get("XDG_STATE_HOME") or Path(os.environ.get("HOME", "/"), ".local/state")
    return Path(base, "titan")
