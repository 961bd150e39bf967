"""Which of its artifacts a job has appended to. Equal appends of parallel jobs are not one version.

No file says how it was opened, and a job may write a longer version of it from scratch. So its content and
the job's visible code must both point to an append.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from typing import Final

from titan.compat.jobs.script_texts import code_of_job
from titan.exec.workspaces.projects import Projects, Reader
from titan.exec.workspaces.workspace import Workspace
from titan.files.fast_digests import new_hasher
from titan.files.fileset import Found
from titan.files.given_files import GIVEN_INPUTS, noted_inputs
from titan.limits import MIB
from titan.spec.edition_rules import Rule
from titan.spec.file_names import to_name
from titan.spec.model import JobSpec

# With the name of the file. After `||`, the line is added only if it is missing.
_IN_SHELL: Final = re.compile(r"""\|\|.*|(?:>>|\btee +(?:-a|--append) ) *["']?([^\s"';&|)]+)""")
_REPLACING: Final = re.compile(r"""(?<!>)> *["']?([^\s"';&|)>]+)|["']([^\s"']+)["'], *["']w""")
_IN_PROGRAM: Final = re.compile(
    r"""(?:open\((?:.*, *)?|mode *= *)["']a[bt+]*["']|appendFile|O_APPEND|append *= *T"""
)


async def appended(
    found: Sequence[Found], *, spec: JobSpec, workspace: Workspace, projects: Projects
) -> list[str]:
    """The paths among `found`. Raises `TitanError` and `OSError`."""
    paths, of_project = await asyncio.to_thread(_suspects, found, spec, workspace)
    if of_project and workspace.project:
        async with projects.contents(workspace.project, of_project) as read:
            paths += await asyncio.to_thread(_extended, of_project, read)
    return sorted(paths)


def _suspects(
    found: Sequence[Found], spec: JobSpec, workspace: Workspace
) -> tuple[list[str], dict[str, Found]]:
    """Those that count, and those that do if they begin with the project's version."""
    items = workspace.project.items if workspace.project else {}
    inputs, is_strict = (
        noted_inputs(workspace.root / GIVEN_INPUTS),
        Rule.APPEND_CONFLICTS.applies(spec.edition),
    )
    grown = []
    for one in found:
        item = items.get(to_name(one.path))
        size = inputs[one.path][0] if one.path in inputs else item.size if item else -1
        if not (one.is_folder or one.link) and one.size > max(size, 0) and (size >= 0 or is_strict):
            grown.append((one, size))
    code = code_of_job(spec, root=workspace.cwd) if grown else ""
    targets = [one.rpartition("/")[2] for one in _IN_SHELL.findall(code)]
    replaced = {"".join(one).rpartition("/")[2] for one in _REPLACING.findall(code)}
    has_mode = _IN_PROGRAM.search(code)
    paths, of_project = [], {}
    for one, size in grown:
        name = to_name(one.path).rpartition("/")[2]
        if name in replaced:
            continue
        if size < 0:
            if name in targets and targets.count(name) == _mentions(name, code):
                paths.append(one.path)
        elif name in targets or has_mode or (is_strict and size and not _mentions(name, code)):
            if one.path in inputs:
                paths += [one.path] * _begins_with(one, size, digest_end=inputs[one.path][2][-1])
            elif to_name(one.path) in (workspace.mtimes or ()):
                of_project[to_name(one.path)] = one
    return paths, of_project


def _mentions(name: str, code: str) -> int:
    return len(re.findall(rf"(?<![\w.-]){re.escape(name)}(?![\w.-])", code)) if name in code else 0


def _begins_with(one: Found, size: int, *, digest_end: str) -> bool:
    hashers = [new_hasher(is_fast=is_fast) for is_fast in (False, True)]
    with one.source.open("rb") as file:
        while piece := file.read(min(MIB, size - file.tell())):
            for hasher in hashers:
                hasher.update(piece)
    return any(hasher.hexdigest().endswith(digest_end) for hasher in hashers)


def _extended(files: Mapping[str, Found], read: Reader) -> list[str]:
    paths = []
    for name, pieces in read():
        with files[name].source.open("rb") as file:
            if not sum(file.read(len(piece)) != piece for piece in pieces):  # all must be consumed
                paths.append(files[name].path)
    return paths
