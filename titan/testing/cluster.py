"""A real master and worker for tests. Tests share the processes, and each has its own namespace."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import sys
import tempfile
import threading
from collections.abc import Iterator, Mapping
from itertools import islice
from pathlib import Path
from types import MappingProxyType
from typing import Any, Final
from unittest import mock

from titan.api.gates import GateView
from titan.cli.local import LocalCluster, quiet_ports
from titan.cli.servers.up import wait_ready
from titan.cli.submit.embedded import embedded_slots
from titan.errors import Conflict, Fatal, InvalidSpec, TitanError
from titan.limits import NAMESPACES_MAX
from titan.sdk import RunHandle, TitanClient
from titan.sdk.futures import session
from titan.sdk.payloads import json_bytes
from titan.sdk.runtime import default_client
from titan.spec.dates import Day
from titan.spec.durations import Duration
from titan.spec.model import Scalar
from titan.testing.stubs import Stub, Stubs, names_gate

STUBS_VARIABLE: Final = "TITAN_TEST_STUBS"
_CONNECTION: Final = ("MASTERS", "HOST", "PORT", "NAMESPACE", "TOKEN", "CREDENTIALS", "ATTEMPT")
_GATES_POLL_S: Final = 0.02
_FAILURES_SHOWN: Final = 5
_LOG_LINES_SHOWN: Final = 20


class TitanCluster:
    """The value of the `titan_cluster` fixture: one namespace of a local cluster.

    `client` is connected to it, `masters` is its address and `namespace` its name.
    """

    def __init__(self, masters: str, *, namespace: str, stubs: Stubs) -> None:
        self.masters = masters
        self.namespace = namespace
        self.client = TitanClient(masters, namespace=namespace)
        self._stubs = stubs
        self._decisions: list[tuple[str, bool, Mapping[str, Scalar] | None]] = []
        self._problems: list[str] = []
        self._closed = threading.Event()
        self._decider = threading.Thread(target=self._decide_gates, name="titan gates", daemon=True)

    def run(
        self,
        path: str | os.PathLike[str],
        *,
        parameters: Mapping[str, Scalar] | None = None,
        date: Day | None = None,
        timeout: Duration = 60,
    ) -> RunHandle:
        """Runs a pipeline file and returns the finished run, whatever its state.

        `date` is the run's date. Raises `TimedOut` after `timeout` seconds.
        """
        return self.client.runs.submit_yaml(
            path, parameters=parameters, date=date, wait=True, timeout=timeout
        )

    def stub(
        self,
        job: str,
        *,
        output: Any = None,
        files: Mapping[str, str | bytes] = MappingProxyType({}),
        exit_code: int = 0,
    ) -> None:
        """Replaces the jobs that are submitted or saved from now on and whose id matches `job`.

        `job` is an id or a glob pattern. The stub writes `files` into its folder, sets the
        JSON-serializable `output` and exits with `exit_code`. It needs none of the job's resources,
        secrets or environment. The test fails if no job matches.
        """
        if not 0 <= exit_code <= 255:
            raise ValueError(f"an exit code must be from 0 to 255, not {exit_code}")
        data = b"" if output is None else json_bytes(output, what="an output")
        self._stubs.add(Stub(job, exit_code=exit_code), output=data, files=files)

    def stub_gate(
        self, gate: str, *, approve: bool = True, answers: Mapping[str, Scalar] | None = None
    ) -> None:
        """Approves or rejects matching gates as soon as they wait, whoever their approvers are.

        `gate` is a gate's id, the id of the job that it follows, or a glob pattern. `answers` fills in
        the form. The test fails if no gate matches or the answers are invalid.
        """
        self._stubs.add(Stub(gate, is_gate=True), files={})
        self._decisions.insert(0, (gate, approve, answers))
        if len(self._decisions) == 1:
            self._decider.start()

    def _decide_gates(self) -> None:
        while not self._closed.wait(_GATES_POLL_S):
            try:
                for gate in self.client.gates.list():
                    with contextlib.suppress(Conflict):  # its run has just ended
                        self._decide(gate)
            except TitanError as error:
                self._problems.append(f"stubbed gates were not decided: {error}")
                return

    def _decide(self, gate: GateView) -> None:
        for pattern, approve, answers in self._decisions:
            if not names_gate(pattern, gate=gate.id, after=gate.after):
                continue
            try:
                if approve:
                    self.client.gates.approve(gate, answers=answers)
                else:
                    self.client.gates.reject(gate)
            except InvalidSpec as error:
                self._problems.append(f"the stub of gate {gate.id} is invalid: {error}")
                self.client.gates.reject(gate, comment=self._problems[-1])
            return

    def _failures(self) -> str:
        """The first failed jobs of the test's runs, with their reasons and the ends of their logs."""
        lines: list[str] = []
        with contextlib.suppress(TitanError):  # the test's own failure must still be reported
            jobs = (job for run in self.client.runs.list() for job in self.client.jobs.list(run.id))
            failed = (job for job in jobs if job.state in ("FAILED", "DEAD"))
            for job in islice(failed, _FAILURES_SHOWN):
                lines.append(f"run {job.run}: {job.id} {job.state}: {job.reason}")
                if job.history and job.history[-1].log_bytes:
                    log = self.client.jobs.logs(job.id, run=job.run)
                    lines += (f"  {line}" for line in log.splitlines()[-_LOG_LINES_SHOWN:])
        return "\n".join(lines)

    def _close(self) -> list[str]:
        """Stop what the test has left running. Returns what was wrong with its stubs."""
        self._closed.set()
        if self._decisions:
            self._decider.join()
        with self.client as client:
            for schedule in client.schedules.list():
                client.schedules.delete(schedule.name)
            for run in client.runs.list(sys.maxsize):
                if not run.ended_ms:
                    with contextlib.suppress(Conflict):  # it has just ended
                        client.runs.cancel(run.id)
        unused = [f"the stub {one!r} matched nothing" for one in self._stubs.unused()]
        return self._problems + unused


class SharedCluster:
    """The processes. They start on first use, and again if one dies or the namespaces run out."""

    def __init__(self) -> None:
        self._cluster: LocalCluster | None = None
        self._uses = 0

    @contextlib.contextmanager
    def isolated(self) -> Iterator[TitanCluster]:
        """A new namespace, which is the default for this process and its children meanwhile."""
        with mock.patch.dict(os.environ):
            for name in _CONNECTION:  # a test must never reach the developer's own cluster
                os.environ.pop(f"TITAN_{name}", None)
            local = self._running()
            self._uses += 1
            namespace = f"test-{self._uses}"
            os.environ.update(TITAN_MASTERS=local.addresses[0], TITAN_NAMESPACE=namespace)
            stubs = Stubs(local.data / "stubs" / namespace)
            cluster = TitanCluster(local.addresses[0], namespace=namespace, stubs=stubs)
            default_client.cache_clear()
            try:
                yield cluster
            finally:
                session.finish(cancels=True)
                default_client.cache_clear()
                problems = cluster._close()
        if problems:
            raise AssertionError("; ".join(problems))

    def _running(self) -> LocalCluster:
        if self._cluster is not None and (
            self._cluster.dead() or self._uses >= NAMESPACES_MAX // 2
        ):
            self.stop()
        if self._cluster is None:
            data = Path(tempfile.mkdtemp(prefix="titan-test-"))
            slots = max(4, embedded_slots())
            local = LocalCluster(data, masters=1, workers=1, slots=slots, ports=quiet_ports(1))
            local.masters[0] = local.masters[0].with_options(env={STUBS_VARIABLE: f"{data}/stubs"})
            local.masters[0].module = "titan.testing.master"
            self._cluster, self._uses = local, 0
            local.start()
            try:
                asyncio.run(wait_ready(local, stop=asyncio.Event()))
            except Fatal as error:  # its hint names logs that are deleted next
                logs = [f"{one.name}:\n{one.last_words()}" for one in local.members]
                self.stop()
                raise Fatal("\n".join([str(error), *logs])) from None
        return self._cluster

    def stop(self) -> None:
        """End the processes and delete their data."""
        if self._cluster is not None:
            self._cluster.stop()
            shutil.rmtree(self._cluster.data, ignore_errors=True)
            self._cluster = None
