"""Workspace members and path dependencies that lie outside the uploaded folder.

A member's own files need not show that a dependency is its sibling, so a worker would fetch whatever an
index has under that name. Only the client can tell: this module reads above the project, which a worker
must never do.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from titan.errors import InvalidSpec
from titan.project.environment import (
    ABOVE,
    ABSENT_MEMBERS,
    PDM_PATH,
    PYPROJECT,
    SETTINGS_ABOVE,
    Declaration,
    ProjectFiles,
    canonical,
    extras_of,
    groups_of,
    named_in,
    paths_above,
    paths_in,
    requirement_lines,
    sources_of,
)
from titan.project.toml_files import table
from titan.spec.environments import EnvironmentSpec


def check_self_contained(
    root: Path,
    declaration: Declaration,
    *,
    wanted: EnvironmentSpec,
    lines: tuple[str, ...] = (),
) -> None:
    """Raises `InvalidSpec` if the job needs a package of the user's that `root` does not hold.

    `lines` are the job's further requirements.
    """
    root = root.resolve()
    top, names = needed_above(root, declaration, wanted=wanted, lines=lines)
    if top == root or not (names or wanted.has("package") or wanted.has("all_packages")):
        return  # a lock file alone travels with the project: see `lock_above`
    own = declaration.file if declaration.kind in ("script", "requirements") else declaration.folder
    source = os.path.relpath(root / own, top)
    hint = f"submit from {top} with `environment: {source}`"
    what = f"the source of {', '.join(names)}" if names else "the workspace"
    raise InvalidSpec(f"environment: {what} is outside the uploaded folder", hint=hint)


def lock_above(root: Path, *, folder: str = ".") -> dict[str, Path | bytes]:
    """The files to add to the bundle of `root`, if `folder` is a member of a workspace above it.

    They are its lock and settings, and the names of the other members, which any package may require.
    """
    root = root.resolve()
    if (root / folder / "uv.lock").exists() or not (root / folder / PYPROJECT).is_file():
        return {}
    workspace = _workspace_of(root / folder)
    if workspace is None or workspace.is_relative_to(root):
        return {}
    local = ProjectFiles(workspace).local_packages(os.path.relpath(root / folder, workspace))
    absent = sorted(
        name
        for name, path in local.items()
        if not (workspace / path).resolve().is_relative_to(root)
    )
    found: dict[str, Path | bytes] = {ABSENT_MEMBERS: "\n".join(absent).encode()} if absent else {}
    files = (workspace / name for name in ("uv.lock", *SETTINGS_ABOVE))
    return found | {f"{ABOVE}/{file.name}": file for file in files if file.is_file()}


def needed_above(
    root: Path, declaration: Declaration, *, wanted: EnvironmentSpec, lines: tuple[str, ...] = ()
) -> tuple[Path, list[str]]:
    """The folder that holds all that the job needs, and the packages that `root`, a real path, lacks."""
    listed = declaration.file if declaration.kind == "requirements" else declaration.pins
    paths = paths_above(requirement_lines(declaration, listed)) if listed else []
    paths = [*paths, *_included_by_poetry(declaration)]
    beside = {
        path: place
        for path in paths
        if not (place := Path(os.path.normpath(root / declaration.folder / path))).is_relative_to(
            root
        )
    }
    if declaration.kind in ("requirements", "conda", "pylock"):  # they install no sources
        return Path(os.path.commonpath([root, *beside.values()])), sorted(beside)
    outside = {
        name: place
        for name, place in _places(root, declaration).items()
        if not place.is_relative_to(root)
    }
    needed = {*needed_packages(root, declaration, wanted), *(named_in(line)[0] for line in lines)}
    is_whole = wanted.has("package") or wanted.has("all_packages")
    names = sorted(outside.keys() & needed | beside.keys())
    outside |= beside
    places = [root, *(outside[name] for name in names)]
    if (workspace := _workspace_above(root, declaration)) is not None:
        is_locked = (workspace / "uv.lock").is_file() and wanted.source != declaration.file
        places += [workspace] if names or is_whole or is_locked else []
    return Path(os.path.commonpath(places)), names


def _included_by_poetry(declaration: Declaration) -> Iterator[str]:
    """The folders that its package takes code from."""
    packages = table(declaration.pyproject, "tool", "poetry").get("packages")
    if declaration.kind == "poetry" and declaration.is_package and isinstance(packages, list):
        for one in (one for one in packages if isinstance(one, dict)):
            if (path := str(one.get("from") or one.get("include"))).startswith(".."):
                yield path


def _workspace_above(root: Path, declaration: Declaration) -> Path | None:
    """A project with a lock file of its own does not depend on a workspace above it."""
    return _workspace_of(root / declaration.folder) if declaration.kind == "pyproject" else None


def _workspace_of(folder: Path) -> Path | None:
    found = ProjectFiles(Path(folder.anchor)).workspace_of(os.path.relpath(folder, folder.anchor))
    return Path(folder.anchor, found) if found else None


def _of_poetry(poetry: Mapping[str, Any]) -> dict[str, Any]:
    """The dependencies that `poetry install` installs."""
    found = {**table(poetry, "dependencies"), **table(poetry, "dev-dependencies")}
    for name in table(poetry, "group"):
        if not table(poetry, "group", name).get("optional"):
            found |= table(poetry, "group", name, "dependencies")
    return found


def _places(root: Path, declaration: Declaration) -> dict[str, Path]:
    """Where the source of each package is, or the workspace whose root says so."""
    poetry = table(declaration.pyproject, "tool", "poetry")
    paths = dict(paths_in(_of_poetry(poetry), folder=declaration.folder))
    for line in table(declaration.pyproject, "project").get("dependencies", ()):
        if found := PDM_PATH.search(str(line)):
            paths[named_in(line)[0]] = os.path.normpath(Path(declaration.folder, found[1]))
    places = {
        name: Path(os.path.normpath(root / path))
        for name, path in (paths | dict(declaration.local)).items()
        if not path.startswith("/")  # the worker may have it
    }
    if declaration.file.endswith(PYPROJECT):
        members = ProjectFiles(Path(root.anchor)).pdm_members(
            os.path.relpath(root / declaration.folder, root.anchor)
        )
        places = {name: Path(root.anchor, path) for name, path in members.items()} | places
    if (workspace := _workspace_above(root, declaration)) is not None:
        files, own = ProjectFiles(workspace), sources_of(declaration.pyproject)
        local = files.local_packages(os.path.relpath(root / declaration.folder, workspace))
        inherited = {*local, *sources_of(files.pyproject(".")).keys() - own.keys()}
        for name in inherited - declaration.local.keys():
            place = Path(os.path.normpath(workspace / local.get(name, ".")))
            places[name] = workspace if place.is_relative_to(root) else place
    return places


def needed_packages(root: Path, declaration: Declaration, wanted: EnvironmentSpec) -> Iterator[str]:
    """The packages that the uploaded code asks for, with the job's extras and groups."""
    pyproject, files = declaration.pyproject, ProjectFiles(root)
    yield from map(canonical, _of_poetry(table(pyproject, "tool", "poetry")))
    own = canonical(str(table(pyproject, "project").get("name", "project")))
    projects = {
        name: table(files.pyproject(path), "project")
        for name, path in declaration.local.items()
        if (root / path).resolve().is_relative_to(root)
        and f"{path}/{PYPROJECT}" in declaration.files
    }
    projects[own] = pyproject if declaration.kind == "script" else table(pyproject, "project")
    entries = [f"{own}[{','.join(extras_of(declaration, wanted))}]"]
    entries += table(pyproject, "build-system").get("requires", ())
    for name in declaration.files:  # pins, and what a backend reads dynamic dependencies from
        if name.endswith((".txt", ".in")):
            entries += requirement_lines(declaration, name)
    groups = groups_of(declaration, wanted)
    for group in groups:  # grows by the groups that they include
        for entry in table(pyproject, "dependency-groups").get(group, ()):
            if not isinstance(entry, dict):
                entries.append(entry)
            elif (included := str(entry.get("include-group"))) not in groups:
                groups.append(included)
    for entry in entries:  # grows by what local packages require
        name, extras = named_in(str(entry))
        project = projects.get(name, {})
        optional = table(project, "optional-dependencies")
        more = [*project.get("dependencies", ())]
        more += [line for one in optional if canonical(one) in extras for line in optional[one]]
        entries += [line for line in more if line not in entries]
        if name != own:
            yield name
