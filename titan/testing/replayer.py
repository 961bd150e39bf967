"""`replay`: checks local code against the recorded steps of a real job.

This module prepares the job's folder and process, and `replay_process.py` is that process.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

from titan.api.calls import EarlierCalls, GetEarlierCalls
from titan.common import hash_seed
from titan.errors import TimedOut, UserError
from titan.sdk import TitanClient
from titan.sdk.task.context import REPLAYER_ATTEMPT
from titan.sdk.task.holding import has_old_records
from titan.spec.call_marks import BY_VALUE, SECRET_COUNT_VARIABLE
from titan.spec.durations import Duration, seconds_of
from titan.spec.model import JobSpec

if TYPE_CHECKING:
    from titan.ids import JobId, RunId
    from titan.wire.messages import RunAttempt

_PLAIN_COMMAND: Final = re.compile(r"[^$`;&|<>*?~(){}\[\n]*")  # A shell would only split it.


class ReplayFailed(AssertionError):
    """The code does not replay the job's history. The message has the cause and the code's output."""


@dataclasses.dataclass(frozen=True)
class Replayed:
    """A successful replay.

    - `steps`: the names of the replayed steps.
    - `stopped_at`: the first new step, call or wait, or "" if the code has reached its end.
    - `log`: what the code has printed.
    """

    steps: list[str]
    stopped_at: str
    log: str


def replay(
    run: object,
    job: str | None = None,
    *,
    project: str | os.PathLike[str] = ".",
    env: Mapping[str, str] | None = None,
    client: TitanClient | None = None,
    timeout: Duration = 120,
) -> Replayed:
    """Replays a job's recorded steps with the code in `project`. No step runs, and the run is unchanged.

    The job must be a Python script or function that has not completed. `job` defaults to the
    run's only started job. Its code runs in a copy of the project, with the job's arguments and variables
    and with `env`, which can supply secrets. Recorded results are unpickled, so replay only runs that you
    trust.

    Raises `ReplayFailed` if the code raises an error or misses a recorded step, `UserError` for a job that
    cannot be replayed, and `TimedOut`.
    """
    from titan.cli.debug.checkout import PRIVATE, build

    if not Path(project).is_dir():
        raise UserError(f"the project {project} is not a folder")
    with contextlib.ExitStack() as stack:
        client = client or stack.enter_context(TitanClient())
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="titan-"))).resolve()
        order = _order_of(client, str(run), job)
        program = _program(order.spec)
        client._call(build(client._there(), order, folder, project=Path(project)))
        if program and not (folder / program[0]).is_file():
            raise UserError(f"the project {project} has no {program[0]}, which the job runs")
        variables = {**order.env, **order.spec.env, **(env or {})}
        variables |= _of_attempt(order, client, private=folder / PRIVATE)
        return _run(program, folder, PRIVATE, variables, timeout_s=seconds_of(timeout))


def _order_of(client: TitanClient, run: str, name: str | None) -> RunAttempt:
    from titan.wire.messages import DescribeJob, RunAttempt

    jobs = [client.jobs.get(name, run=run)] if name else client.jobs.list(run)
    started = [job for job in jobs if job.attempts]
    if len(started) > 1:
        raise UserError(f"run {run} has several jobs", hint=f"name one, such as {started[0].id!r}")
    steps = client.jobs.steps(started[0].id, run=run) if started else []
    if not any(step.is_kept for step in steps):
        raise UserError(
            f"the job of run {run} has no results of steps",
            hint="a completed job drops them, so choose a suspended, failed or cancelled one",
        )
    if _has_old_records(client, run=started[0].run, job=started[0].id):
        raise _unreplayable("its steps or calls")
    wanted = DescribeJob(run=started[0].run, job=started[0].id)
    return client._call(client._there()._session.ask(wanted, RunAttempt))


def _has_old_records(client: TitanClient, *, run: RunId, job: JobId) -> bool:
    cluster = client._there()._session
    earlier = client._call(cluster.read(GetEarlierCalls(run=run, job=job), EarlierCalls))
    return client._call(has_old_records(cluster, earlier, run=run, job=job))


def _unreplayable(what: str) -> UserError:
    return UserError(
        f"no code can replay the job: {what} were recorded by an earlier release",
        hint="choose a newer run",
    )


def _program(spec: JobSpec) -> list[str]:
    """Return the job's script with its arguments, or nothing for a function."""
    if spec.call is not None:
        if spec.call.module == BY_VALUE:
            raise UserError(
                f"the function of job {spec.id!r} was sent as a copy, which local code cannot replace",
                hint="define the task in a module of the project",
            )
        return []
    words = ["python", spec.file] if spec.file else list(map(os.fsdecode, spec.argv))
    if spec.shell and _PLAIN_COMMAND.fullmatch(line := os.fsdecode(spec.shell).strip()):
        words = shlex.split(line)
    if len(words) < 2 or not (Path(words[0]).name.startswith("python") and words[1][-3:] == ".py"):
        raise UserError(f"job {spec.id!r} is neither a function nor a plain `python FILE.py`")
    return [*words[1:], *map(os.fsdecode, spec.args)]


def _of_attempt(order: RunAttempt, client: TitanClient, *, private: Path) -> dict[str, str]:
    return {
        "TITAN_MASTERS": ",".join(client._masters),
        "TITAN_NAMESPACE": client.namespace,
        "TITAN_RUN_ID": order.run,
        "TITAN_JOB_ID": order.spec.id,
        "TITAN_ATTEMPT": str(REPLAYER_ATTEMPT),
        "TITAN_ATTEMPT_NUMBER": str(order.number + 1),
        "TITAN_LEND": "1",
        SECRET_COUNT_VARIABLE: str(len(order.spec.secrets)),
        "TITAN_OUTPUT": str(private / "output"),
        "TITAN_CHECKPOINT_DIR": str(private / "checkpoint"),
        "TMPDIR": str(private / "tmp"),
        **({hash_seed.VARIABLE: hash_seed.SHARED} if order.spec.call else {}),
    }


def _run(
    program: list[str], folder: Path, private: Path, env: Mapping[str, str], *, timeout_s: float
) -> Replayed:
    verdict, log_file = folder / private / "verdict", folder / private / "log"
    command = [sys.executable, "-uPm", "titan.testing.replay_process", str(verdict), *program]
    try:
        with log_file.open("wb") as out:
            code = subprocess.call(
                command,
                cwd=folder,
                env={**os.environ, **env},
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                timeout=timeout_s,
            )
    except subprocess.TimeoutExpired:
        raise TimedOut(f"the replay has not ended within {timeout_s:g} s") from None
    log = log_file.read_text(errors="replace")
    if not verdict.exists():
        raise ReplayFailed(f"the process has exited with code {code}\n{log}")
    problem, steps, stopped_at, old_records = json.loads(verdict.read_text())
    if old_records:
        raise _unreplayable(old_records)
    if problem:
        raise ReplayFailed(f"{problem}\n{log}")
    return Replayed(steps, stopped_at, log)
