"""Which member's environment calls get, when the uploaded folder is a whole uv workspace.

It is the one that the caller runs in: that of its working directory, as for `uv run`, or else the
script's own, if the caller's packages show that it was started with `--package`.
"""

from __future__ import annotations

import contextlib
import os
import shlex
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from titan.errors import InvalidSpec
from titan.project.environment import ProjectFiles, canonical, find_declaration
from titan.project.outside_packages import needed_packages
from titan.project.toml_files import table
from titan.spec.environments import AUTO, NONE, EnvironmentSpec, SetupSpec
from titan.spec.model import JobSpec


def member_of(root: Path, *, cwd: Path, home: Path, installed: Collection[Path]) -> str:
    """Its folder below `root`; "" for the root. `installed` are the caller's editable packages."""
    with contextlib.suppress(InvalidSpec, OSError):
        if ProjectFiles(root).workspace_of(".") != ".":
            return ""
        if found := _project_of(cwd, root=root):
            return found
        if (found := _project_of(home, root=root)) and root / found in installed:
            top = find_declaration(root, EnvironmentSpec())
            needed = needed_packages(root, top, EnvironmentSpec())
            is_included = "project" not in top.pyproject or found in map(top.local.get, needed)
            if not is_included or (top.is_package and root not in installed):
                return found
    return ""


def _project_of(folder: Path, *, root: Path) -> str:
    if not folder.is_relative_to(root):
        return ""
    below, files = folder.relative_to(root), ProjectFiles(root)
    names = [str(one) for one in (below, *below.parents)][:-1]
    return next((one for one in names if "project" in files.pyproject(one)), "")


def seen_from_root(defaults: Mapping[str, Any], *, member: str) -> dict[str, Any]:
    """A member's `[tool.titan]`, for calls whose project is the workspace."""
    found = dict(defaults)
    if (wanted := found.get("environment")) and wanted.source not in (AUTO, NONE):
        source = os.path.normpath(Path(member, wanted.source))
        found["environment"] = replace(wanted, source=source)
    if (setup := found.get("setup")) and setup.run:
        run = f"cd {shlex.quote(f'./{member}')} || exit; {setup.run}"
        found["setup"] = SetupSpec(run=run, key=tuple(f"{member}/{one}" for one in setup.key))
    return found


def in_member(spec: JobSpec, *, root: Path, member: str) -> JobSpec:
    """The call with the member as its `auto`, unless it asks for something of the root or of its script."""
    wanted, files = spec.environment, ProjectFiles(root)
    if wanted is None or wanted.source != AUTO or spec.call is None:
        return spec
    script = wanted.script or spec.call.path
    if wanted.has("package") or wanted.has("all_packages") or files.script_block(script):
        return spec
    asked = {*map(canonical, (*wanted.extras, *wanted.groups, *wanted.names("only_group")))}
    if asked and (asked - _selectable(files.pyproject(member))) & _selectable(files.pyproject(".")):
        return spec
    return replace(spec, environment=replace(wanted, source=member))


def _selectable(pyproject: Mapping[str, Any]) -> set[str]:
    extras = table(pyproject, "project", "optional-dependencies")
    return {*map(canonical, (*extras, *table(pyproject, "dependency-groups")))}
