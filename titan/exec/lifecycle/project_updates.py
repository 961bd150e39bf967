"""Brings an idle function process to another version of its project, if it never opened what has changed.

The kernel reports opened files and listed folders. It does not report which names a process has tested, and
Python itself lists the folders on `sys.path`. Files may therefore come and go only between the calls of one
program, which would not repeat its imports locally either, and only in an edition whose contract says so.
"""

from __future__ import annotations

import os

from titan.exec.files.call_folder import is_code
from titan.exec.lifecycle.function_process import FunctionProcess
from titan.exec.workspaces.fingerprint import next_tick
from titan.exec.workspaces.mirror import Tree, mirror
from titan.exec.workspaces.pool import WorkspacePool
from titan.exec.workspaces.projects import FOLDER, Project
from titan.exec.workspaces.working_copy import Tenant
from titan.project import import_roots
from titan.spec.call_marks import BUNDLE_VARIABLE, EACH_RUN, LOADED_VARIABLE
from titan.spec.file_names import readable
from titan.wire.in_threads import undisturbed
from titan.wire.messages import RunAttempt


async def update_project(
    process: FunctionProcess, order: RunAttempt, workspaces: WorkspacePool
) -> str:
    """Give the process the order's project, or change nothing and return why that cannot be done.

    After an exception, the process must make no further call.
    """
    folder, old = process.folder, process.project
    if folder is None or old is None or order.spec.setup:
        return "the project has changed"
    if path := folder.first_change():
        return f"the project has changed, and a call has changed {readable(path)}"
    version = order.bundle, order.bundle_times, Tenant(order.tenant)
    private = workspaces.take(*version)
    try:
        await workspaces.fill(private, *version)
        new, source = private.project, Tree(private.cwd)
        assert new is not None
        with process.editing_folder():
            changed = await undisturbed(_differences, old, new, process, source)
        is_same_program = order.run == process.run or (
            order.spec.program == process.program and process.program not in ("", EACH_RUN)
        )
        if not folder.changes.knows_uses:
            return "the project has changed, and the kernel has not reported all opened files"
        roots = import_roots.folders(str(private.cwd))
        listed = folder.changes.listed - {os.path.relpath(root, private.cwd) for root in roots}
        for name in changed:
            if _matters(name, old, new, process, listed=listed, is_same_program=is_same_program):
                return f"{readable(name)} has changed"
        if not await process.python.suits(order, cwd=private.cwd):
            return "the project has changed, and the environment depends on it"
        with process.editing_folder():
            await undisturbed(mirror, changed, source, process.tree)
            process.tell_project(new)
    finally:
        workspaces.give_back(private)
    process.earlier_projects.append((old.bundle, old.times))
    loaded_ns = await next_tick()  # Nested calls take later changes for the task's own.
    process.call_env |= {BUNDLE_VARIABLE: new.bundle, LOADED_VARIABLE: str(loaded_ns)}
    return ""


def _differences(old: Project, new: Project, process: FunctionProcess, source: Tree) -> list[str]:
    """Return the paths that differ. The item of an equal file differs if its neighbor has changed."""

    def differs(name: str) -> bool:
        before, now = old.items.get(name), new.items.get(name)
        if name not in old.mtimes or name not in new.mtimes or not (before and now):
            return before != now
        if name not in new.undated and old.mtimes[name] != new.mtimes[name]:
            return True
        if before == now or (before.kind, before.size) != (now.kind, now.size):
            return before != now
        return _is_made(name, process) or process.tree.digest(name) != source.digest(name)

    return sorted(filter(differs, old.items.keys() | new.items.keys()))


def _is_made(name: str, process: FunctionProcess) -> bool:
    return process.folder is not None and name in process.folder.made_by_load


def _matters(
    name: str,
    old: Project,
    new: Project,
    process: FunctionProcess,
    *,
    listed: set[str],
    is_same_program: bool,
) -> bool:
    """Tell whether the process may depend on the old state of a path."""
    assert process.folder is not None
    before, now = old.items.get(name), new.items.get(name)
    if now == FOLDER and process.tree.is_folder(name):
        return False  # an import has created it
    is_link = any(item and item.target for item in (before, now))
    is_rewritten = name in old.mtimes and name in new.mtimes
    is_used = name in process.folder.changes.used or is_code(name) or name.startswith(".titan/")
    is_listed = name in listed or name.rpartition("/")[0] in listed
    return is_used or is_listed or is_link or not (is_rewritten or is_same_program)
