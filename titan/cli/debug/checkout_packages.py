"""What stands in for the install of a project that was checked out: import paths and console scripts.

A worker installs the uploaded code. The user's own environment has another copy, usually today's, and that
must not be the one that runs.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from titan.errors import InvalidSpec
from titan.project.environment import ProjectFiles, find_declaration
from titan.project.toml_files import table
from titan.spec import environments
from titan.spec.model import JobSpec


class Packages(NamedTuple):
    """`roots` are folders to import from; `scripts` has the Python code of each console script."""

    roots: list[str]
    scripts: dict[str, str]


def packages_of(spec: JobSpec, files: Path) -> Packages:
    """The local packages that a worker would install from `files` for the job."""
    found, wanted = Packages([], {}), environments.wanted(spec.environment)
    if wanted is None:
        return found
    try:
        script = spec.file or (spec.call.path if spec.call is not None else "")
        declaration = find_declaration(files, wanted, script=script)
    except InvalidSpec:  # the job failed for this reason, and its folder is still worth having
        return found
    project = ProjectFiles(files)
    metadata = (Path(name) for name in declaration.files)
    others = [str(one.parent) for one in metadata if one.name in ("pyproject.toml", "setup.py")]
    for folder in dict.fromkeys((declaration.folder, *others)):
        pyproject = project.pyproject(folder)
        is_package = declaration.is_package or folder != declaration.folder
        is_package |= declaration.kind == "requirements" and folder in others  # as in `-e .`
        for root in _roots(files / folder, pyproject, is_package=is_package):
            place = os.path.normpath(Path(folder, root))
            if (files / place).is_dir() and place not in found.roots:
                found.roots.append(place)
        for keys in (("project", "scripts"), ("tool", "poetry", "scripts")):
            for name, target in table(pyproject, *keys).items():
                if isinstance(target, str) and Path(name).name == name and name.strip("."):
                    found.scripts.setdefault(name, _code_of(name, target))
    return found


def _roots(folder: Path, pyproject: Mapping[str, Any], *, is_package: bool) -> Iterator[str]:
    """Where the project's build backend finds its packages."""
    tool = table(pyproject, "tool")
    wheel = table(tool, "hatch", "build", "targets", "wheel")
    configured = [
        table(tool, "setuptools", "package-dir").get(""),
        *table(tool, "setuptools", "packages", "find").get("where", ()),
        *(one.get("from") for one in table(tool, "poetry").get("packages", ())),
        *(Path(one).parent for one in wheel.get("packages", ())),
        table(tool, "uv", "build-backend").get("module-root"),
        table(tool, "pdm", "build").get("package-dir"),
        table(tool, "maturin").get("python-source"),
    ]
    yield from (str(one) for one in configured if one)
    if not (folder / "src/__init__.py").exists() and any((folder / "src").rglob("*.py")):
        yield "src"
    if is_package:
        yield "."


def _code_of(name: str, target: str) -> str:
    """`target` is an entry point, `module:function [extra]`."""
    entry = target.partition("[")[0].replace(" ", "")
    return (
        f"import pkgutil, sys; sys.argv[0] = {name!r}; "
        "sys.path[:] = filter(None, sys.path); "  # unlike `-c`, a script does not import from "."
        f"sys.exit(pkgutil.resolve_name({entry!r})())"
    )
