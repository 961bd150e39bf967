"""The artifacts of a call in a shared process.

The call has a private workspace, where its inputs are placed and its outputs are stored as for any job. Its
process never enters that: the inputs are copied to the process's folder, and the call's changes are copied
back. Then the folder is put back as it was, so that no later call finds them, or else the process exits.
"""

from __future__ import annotations

import contextlib
import shutil
import tempfile
from collections.abc import Collection
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from titan.exec.core_events import ProcessEnded
from titan.exec.files import unkept
from titan.exec.files.attempts import AttemptFiles, Ending
from titan.exec.files.call_folder import ABOVE, is_code
from titan.exec.functions.orders import is_unattended
from titan.exec.lifecycle.execution import Execution, Resource, Upload, Wait
from titan.exec.lifecycle.function_process import FunctionProcess, process_of
from titan.exec.lifecycle.processes import UNFINISHED, outcome_of, with_unkept_files
from titan.exec.workspaces.fingerprint import next_tick
from titan.exec.workspaces.mirror import Tree, mirror, with_folders
from titan.exec.workspaces.pool import WorkspacePool
from titan.exec.workspaces.working_copy import Tenant
from titan.exec.workspaces.workspace import Workspace
from titan.ids import AttemptId
from titan.spec.call_marks import BUNDLE_VARIABLE
from titan.spec.file_names import readable, to_text
from titan.spec.globs import first_match
from titan.spec.model import JobSpec
from titan.wire.attempt_details import LEFT_RUNNING
from titan.wire.in_threads import undisturbed


@dataclass
class _Exchange:
    workspace: Workspace
    inputs: Collection[str] = ()  # with their folders
    added: Collection[str] = ()  # those that the process's folder did not have
    is_first: bool = False  # the files of imports and `setup` count as the call's
    is_collected: bool = False


def has_artifacts(spec: JobSpec) -> bool:
    """Tell whether the job declares input or output artifacts."""
    return bool(spec.artifacts_in or spec.artifacts_out)


@dataclass
class CallArtifacts(Resource[Execution]):
    """The private workspace of such a call. It is acquired before the function process."""

    workspaces: WorkspacePool
    files: AttemptFiles
    _exchanges: dict[AttemptId, _Exchange] = field(default_factory=dict)

    def acquire(self, execution: Execution) -> Wait | None:
        """Place the inputs, if the call has artifacts."""
        return self._prepare(execution) if has_artifacts(execution.order.spec) else None

    async def _prepare(self, execution: Execution) -> None:
        order = execution.order
        version = order.bundle, order.bundle_times, Tenant(order.tenant, keys=order.sealing_keys)
        workspace = self.workspaces.take(*version)
        exchange = self._exchanges[execution.key] = _Exchange(workspace)
        if order.bundle:
            await self.workspaces.fill(workspace, *version)
        if order.spec.artifacts_in:
            exchange.inputs = with_folders(await self.files.prepare(order, workspace))
            execution.names_inside = unkept.outputs_inside(workspace)
        if unkept.may_select_given(workspace, order.spec):
            await next_tick()
        self.files.starts(order, workspace, user=None)

    def release(self, execution: Execution) -> None:
        """Give the workspace back."""
        if (exchange := self._exchanges.pop(execution.key, None)) is not None:
            self.files.over(execution.key)
            self.workspaces.give_back(exchange.workspace)

    async def give(self, execution: Execution, process: FunctionProcess) -> str:
        """Copy the inputs to a process that is idle or not started, or return why it cannot have them."""
        exchange, folder = self._exchanges.get(execution.key), process.folder
        if exchange is None or folder is None:
            return ""
        source = Tree(exchange.workspace.cwd)
        exchange.is_first = not (process.is_up or is_unattended(execution.order))
        exchange.added = {name for name in exchange.inputs if name not in folder.changes.entries}
        for name in exchange.inputs:
            if is_code(name) or not (name in exchange.added or source.is_folder(name)):
                process.last_because = f"the input {readable(name)} changes the project"
        if process.last_because and process.is_up:
            return process.last_because
        process.has_call_files = True
        process.call_env[BUNDLE_VARIABLE] = ""  # Nested calls then get the folder with the inputs.
        if exchange.inputs:
            with process.editing_folder():
                await undisturbed(mirror, exchange.inputs, source, process.tree)
        return ""

    def conclude(self, execution: Execution, end: ProcessEnded) -> tuple[ProcessEnded, Upload]:
        """Hold the process until the artifacts are stored."""
        process = process_of(execution)
        if end.detail.startswith(LEFT_RUNNING):
            process.last_because = "a call left threads or processes running"
            if execution.order.spec.artifacts_out and execution.has_succeeded(end):
                end = replace(end, cause=UNFINISHED)
        process.is_storing = True
        # After a restart of the worker, the process has exited and its own folder can be stored.
        exchange = self._exchanges.get(execution.key) or _Exchange(process.workspace)
        return end, partial(self._store, execution, exchange, **outcome_of(execution, end))

    async def _store(
        self, execution: Execution, exchange: _Exchange, *, went_well: bool, has_failed: bool
    ) -> Ending:
        order, process, workspace = execution.order, process_of(execution), exchange.workspace
        if not exchange.is_collected:  # The upload can be repeated.
            exchange.is_collected = True
            if process.end is not None and process.end.is_large:
                workspace.output.unlink(missing_ok=True)
                await undisturbed(shutil.move, process.take_value(), workspace.output)
            if process.folder is not None and (went_well or has_failed):
                await _collect(process, exchange, patterns=order.spec.artifacts_out)
            if went_well and execution.end is not None:
                execution.workspace = workspace
                execution.end = with_unkept_files(execution, execution.end)
        return await self.files.finish(
            order, workspace, went_well=went_well, has_failed=has_failed, say=lambda _: None
        )


def _can_restore(name: str, process: FunctionProcess) -> bool:
    """Tell whether this is a file of the project that the call found as it was submitted."""
    folder, project = process.folder, process.project
    if folder is None or project is None or process.order.spec.setup:
        return False
    is_built = any(f"{name}/".startswith(f"{path}/") for path in process.workspace.provided)
    return name in project.mtimes and not is_built and folder.has_loaded_without((name,))


async def _collect(
    process: FunctionProcess, exchange: _Exchange, *, patterns: tuple[str, ...]
) -> None:
    """Copy the call's changes to its private workspace, and undo them in the process's folder."""
    folder = process.folder
    assert folder is not None
    changed = folder.since_load()
    above = [name for name in changed if name.startswith(ABOVE)]
    exchange.workspace.strays = [*process.workspace.strays, *above]
    of_load = (
        name
        for name in folder.made_by_load
        if exchange.is_first or first_match(patterns, to_text(name)) is not None
    )
    names = {name for name in (*changed, *of_load) if not name.startswith(ABOVE)}
    rewritten = {
        name for name, existed in changed.items() if existed and name not in exchange.added
    }
    lasting = [name for name in rewritten if not _can_restore(name, process)]
    removed, entries = {*changed, *exchange.added}, folder.changes.entries
    inodes = set(process.end.held_inodes if process.end else ())
    held = (name for name in removed if name in entries and entries[name].inode in inodes)
    if name := min([*lasting, *above, *filter(is_code, changed)], default=""):
        process.last_because = f"a call with artifacts changed {readable(name)}"
    elif name := min(held, default=""):
        process.last_because = f"a call left {readable(name)} open"
    elif not folder.has_loaded_without(exchange.added):
        process.last_because = "its imports or setup may depend on the inputs of a call"

    def copy_and_undo() -> None:
        private = originals = Tree(exchange.workspace.cwd)
        with contextlib.ExitStack() as stack:
            if rewritten and not process.last_because:
                spare = tempfile.TemporaryDirectory(dir=exchange.workspace.root)
                originals = Tree(Path(stack.enter_context(spare)))
                mirror(rewritten, private, originals)
            mirror(names, process.tree, private)
            if not process.last_because:
                with contextlib.suppress(OSError):
                    process.tree.remove(removed)
                    mirror(rewritten, originals, process.tree)
                    process.has_call_files = False

    with process.editing_folder():
        await undisturbed(copy_and_undo)
