"""How a function process comes to be: folder, bundle, interpreter, environment, socket, then the warden."""

from __future__ import annotations

import os
import socket
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final, Protocol

import msgspec

from titan.exec.functions.orders import process_env
from titan.exec.functions.process import FunctionProcess
from titan.exec.functions.protocol import (
    CallEnd,
    end_file,
    next_output_file,
    output_file,
    spare_file,
    value_file,
)
from titan.exec.handover.records import ProcessRecord, Record
from titan.exec.host.gpu_cards import GpuCards
from titan.exec.isolation.exit_causes import ExitCause
from titan.exec.isolation.launcher import IsolationLauncher
from titan.exec.launch import env_vars, secret_env
from titan.exec.launch.command_line import LIBRARY, PACKAGE_ROOT
from titan.exec.logs.store import LogStore
from titan.exec.warden.client import WardenClient
from titan.exec.workspaces.pool import WorkspacePool
from titan.exec.workspaces.workspace import Workspace
from titan.ids import AttemptId
from titan.wire.messages import RunAttempt

KEYS_BELOW: Final = -(1 << 40)  # the warden's keys of function processes; tools have those above
# Titan's part is imported before the bundle is in the way: a module `socket` of the user's is not ours.
_PROGRAM: Final = (
    "import sys; sys.path[:1] = []; sys.path.append(sys.argv[1]); "
    "from titan.exec.functions.import_path import borrow; borrow(*sys.argv[1:]); "
    "from titan.exec.functions.host import main; main()"
)
_SEPARATOR_BYTES: Final = 16
OnEnd = Callable[[FunctionProcess, CallEnd], None]


class LaunchContext(Protocol):
    """What function processes are started with."""

    @property
    def base_env(self) -> dict[str, str]:
        """What every job gets."""

    @property
    def cards(self) -> GpuCards:
        """Which GPUs each attempt has."""

    @property
    def masters(self) -> Callable[[], tuple[str, ...]]:
        """Addresses of all masters."""

    @property
    def roots(self) -> Callable[[], str]:
        """Whom jobs trust."""


class BundleCopier(Protocol):
    """Copies an order's bundle to where it is started."""

    def __call__(self, order: RunAttempt, workspace: Workspace, /) -> Awaitable[None]:
        """Fill the workspace."""


class FunctionLauncher:
    """Starts function processes and clears away what they leave."""

    def __init__(
        self,
        *,
        warden: WardenClient,
        workspaces: WorkspacePool,
        logs: LogStore,
        isolation: IsolationLauncher,
        around: LaunchContext,
        fill: BundleCopier,
        folder: Path,
        remove: Callable[[Workspace], None],
        kept: Sequence[Record] = (),
    ) -> None:
        self._warden = warden
        self._workspaces = workspaces
        self._logs = logs
        self._isolation = isolation
        self._around = around
        self._fill = fill
        self.folder = folder
        self._remove = remove
        numbers = {str(-one.process.key) for one in kept if one.process and one.process.call}
        values = {one.result.file for one in kept if one.result}
        self._last_key = min([KEYS_BELOW, *(-int(number) for number in numbers)])
        folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        for left in folder.iterdir():
            if left.name.partition(".")[0] not in numbers and left.name not in values:
                left.unlink(missing_ok=True)

    @property
    def cluster(self) -> tuple[str, ...]:
        """What a process is told once: whom to trust, and the addresses of all masters."""
        return (self._around.roots(), *self._around.masters())

    async def start(
        self, order: RunAttempt, *, on_end: OnEnd, on_hang_up: Callable[[], None], note: str = ""
    ) -> FunctionProcess:
        """A new process that can make the order's call. Raises what keeps it from being made.

        `note` becomes the first line of that call's log.
        """
        workspace = self._workspaces.take()
        self._last_key -= 1
        key = AttemptId(self._last_key)
        try:
            if order.bundle:
                await self._fill(order, workspace)
            # The environment and the layer belong to the process, which outlives this call.
            stand_in = msgspec.structs.replace(order, attempt=key)
            if self._isolation.takes_time(order.spec):
                where = self._logs.begin(order.run, order.spec.id, order.attempt)
                await self._isolation.prepare(
                    stand_in, workspace, log_to=where, attempt=order.attempt
                )
            if note:
                first = Path(output_file(str(self.folder / str(-key)), 0))
                first.touch(mode=0o640)
                first.write_text(f"titan: {note}\n", errors="replace")
            return self._spawn(order, workspace, stand_in=stand_in, ends=(on_end, on_hang_up))
        except BaseException:
            self._isolation.forget(key)
            self._remove(workspace)
            raise

    def record(self, process: FunctionProcess) -> ProcessRecord | None:
        """What `adopt` needs; None if the process cannot finish its call without this worker."""
        call = process.record()
        if call is None:
            return None
        return ProcessRecord(
            key=process.key,
            workspace=process.workspace.root.name,
            isolation=self._isolation.record(process.key),
            call=call,
        )

    def adopt(self, order: RunAttempt, record: ProcessRecord, *, on_end: OnEnd) -> FunctionProcess:
        """The process in which an earlier worker process started the order's call."""
        assert record.call is not None
        self._isolation.adopt(record.key, order.spec, record.isolation)
        process = FunctionProcess(
            record.key,
            None,
            workspace=self._workspaces.adopt(record.workspace),
            logs=str(self.folder / str(-record.key)),
            on_end=on_end,
            on_hang_up=lambda: None,
        )
        process.resume(order.attempt, record.call)
        return process

    def clear(self, process: FunctionProcess) -> None:
        """It has ended: remove what was its own."""
        self._isolation.forget(process.key)
        process.output.unlink(missing_ok=True)
        for file in (value_file, spare_file, next_output_file, end_file):
            Path(file(process.logs)).unlink(missing_ok=True)
        self._remove(process.workspace)

    def verdict(self, process: FunctionProcess, *, exit_code: int) -> ExitCause:
        """Whether its memory limit has caused the failure of its call."""
        return self._isolation.verdict(process.key, exit_code=exit_code)

    def has_installs(self, process: FunctionProcess) -> bool:
        """Whether a call has changed its packages, which the next call must not see."""
        return self._isolation.has_installs(process.key)

    def _spawn(
        self,
        order: RunAttempt,
        workspace: Workspace,
        *,
        stand_in: RunAttempt,
        ends: tuple[OnEnd, Callable[[], None]],
    ) -> FunctionProcess:
        key = stand_in.attempt
        logs = str(self.folder / str(-key))
        env = env_vars.of_process(
            self._around.base_env,
            key=key,
            masters=",".join(self._around.masters()),
            roots=self._around.roots(),
            tmp=workspace.tmp,
            cwd=workspace.cwd,
            bundle=order.bundle,
            declared=process_env(order) | secret_env.variables(order),
        )
        env.update(self._around.cards.env(order.attempt))
        env[b"TITAN_CALL_LOGS"] = os.fsencode(logs)
        env[os.fsencode(env_vars.OUTPUT_FILE_NAME)] = os.fsencode(value_file(logs))
        python = self._isolation.interpreter(stand_in, workspace, env)
        how = self._isolation.confine(stand_in)
        if hidden := secret_env.hidden(order):
            separator = b"\0" + os.urandom(_SEPARATOR_BYTES)
            env[b"TITAN_CALL_SEPARATOR"] = separator.hex().encode()
            how |= {"hidden": hidden, "rotation": [separator, os.fsencode(next_output_file(logs))]}
        ours, theirs = socket.socketpair()
        with theirs:
            self._warden.spawn(
                key,
                argv=[
                    os.fsencode(word) for word in (python, "-c", _PROGRAM, PACKAGE_ROOT, LIBRARY)
                ],
                cwd=workspace.cwd,
                env=env,
                log=Path(output_file(logs, 0)),
                how=how,
                door=theirs,
            )
        process = FunctionProcess(
            key,
            ours,
            workspace=workspace,
            logs=logs,
            on_end=ends[0],
            on_hang_up=ends[1],
        )
        process.cluster = self.cluster
        return process
