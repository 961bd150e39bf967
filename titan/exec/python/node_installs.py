"""What `npm ci` and its relatives read besides the lock file, for the key of a cached `setup`.

A key of `package.json` and the lock file is right until the project gets a `prepare` script, a workspace or
a local dependency. That may happen long after the pipeline was written, so the worker looks each time.
Everything here blocks.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from titan.errors import InvalidSpec
from titan.exec.host.trees import below
from titan.project.environment import ProjectFiles
from titan.project.toml_files import table

_PACKAGE: Final = "package.json"
_PNPM_WORKSPACE: Final = "pnpm-workspace.yaml"
_MANAGER: Final = re.compile(r"\b(?:npm|pnpm|yarn|bun)\b")
_SETTINGS: Final = (".npmrc", ".yarnrc", ".yarnrc.yml", "npm-shrinkwrap.json", _PNPM_WORKSPACE)
_LOCKS: Final = ("package-lock.json", "pnpm-lock.yaml", "yarn.lock", "bun.lock")
_INSTALL_SCRIPT: Final = re.compile(
    r"(?:pre|post)?(?:install|prepare|dependencies)|prepublish|pnpm:devPreinstall"
)
_LOCAL_CODE: Final = re.compile(
    rb'"(?:file|link|portal|patch):|patchedDependencies|"injected"|injectWorkspacePackages'
)


def files_read(cwd: Path, command: str, *, key: Iterable[str]) -> list[str] | None:
    """The files that the command reads along with those of its key; None if it may read any."""
    if not _MANAGER.search(command):
        return []
    files = ProjectFiles(cwd)
    found: list[str] = []
    folders = {Path(name).parent for name in key if Path(name).name in (_PACKAGE, *_LOCKS)}
    try:
        for folder in sorted(folders):
            names = [str(folder / name) for name in (_PACKAGE, *_LOCKS, *_SETTINGS)]
            found += filter(files.has, names)
            if files.has(names[-1]) or (
                files.has(names[0]) and b'"workspaces"' in files.read(names[0])
            ):
                paths = (one.path for one in below(cwd / folder) if one.name == _PACKAGE)
                found += (os.path.relpath(one, cwd) for one in paths if "/node_modules/" not in one)
        if any(_reads_sources(files, name, command=command) for name in found):
            return None
    except (InvalidSpec, OSError, ValueError):  # what cannot be judged may read anything
        return None
    return found


def _reads_sources(files: ProjectFiles, name: str, *, command: str) -> bool:
    path = Path(name)
    if path.name == _PNPM_WORKSPACE:
        return _LOCAL_CODE.search(files.read(name)) is not None
    if path.name != _PACKAGE:
        return False
    data = files.read(name)
    package = json.loads(data)
    if not isinstance(package, dict) or _LOCAL_CODE.search(data):
        return True
    for kind in ("dependencies", "devDependencies", "optionalDependencies"):
        if any(str(one).startswith(("./", "../")) for one in table(package, kind).values()):
            return True
    if files.has(str(path.with_name(".pnpmfile.cjs"))):
        return True
    has_script = any(map(_INSTALL_SCRIPT.fullmatch, table(package, "scripts")))
    has_addon = files.has(str(path.with_name("binding.gyp")))  # npm compiles it without a script
    return (has_script or has_addon) and "--ignore-scripts" not in command
