"""A Dagster Pipes client that runs a job on Titan.

    @asset
    def model(context: AssetExecutionContext, titan: PipesTitanClient):
        return titan.run(context=context, job=TitanJob("train", "train.py")).get_materialize_result()

The context travels in the job's environment and messages come back through its log, so workers need
neither a shared file system nor a route to Dagster.
"""

from __future__ import annotations

import contextlib
import copy
import json
import sys
from collections.abc import Iterator, Mapping
from typing import Any, Final

import dagster
from dagster._core.definitions.resource_annotation import TreatAsResourceParam

from titan.errors import Conflict, NotFound
from titan.limits import PIPES_LINE_CHARS_MAX
from titan.sdk import RunHandle, TitanClient, TitanJob

_MESSAGE: Final = '{"__dagster_pipes_version"'
_LOG_METHODS: Final = ("log", "log_external_stream")
_TAIL_CHARS: Final = 4000  # of the log, in the metadata of a failure


class PipesTitanClient(dagster.PipesClient, TreatAsResourceParam):
    """A Dagster resource. `masters` and `namespace` are as in `TitanClient`.

    With `forward_termination`, terminating the Dagster run cancels the Titan run. `context_injector`
    replaces the environment variable, for `extras` that are too large for it.
    """

    def __init__(
        self,
        masters: str | None = None,
        *,
        namespace: str | None = None,
        forward_termination: bool = True,
        context_injector: dagster.PipesContextInjector | None = None,
    ) -> None:
        self._masters = masters
        self._namespace = namespace
        self._forward_termination = forward_termination
        self._injector = context_injector or dagster.PipesEnvContextInjector()

    def run(  # type: ignore[override, unused-ignore]
        self,
        *,
        context: dagster.OpExecutionContext | dagster.AssetExecutionContext,
        job: TitanJob,
        extras: Mapping[str, Any] | None = None,
    ) -> dagster.PipesClientCompletedInvocation:
        """Runs the job to its end, and returns what it has reported through `dagster_pipes`.

        Logs arrive live. If Titan retries the job, only the reports of its last attempt count. Raises
        `dagster.Failure` with the job's reason and the end of its log unless it completes.
        """
        reader = _LogReader()
        with (
            TitanClient(self._masters, namespace=self._namespace) as client,
            dagster.open_pipes_session(context, self._injector, reader, extras) as session,
        ):
            launched = copy.copy(job)
            launched.env = {**(job.env or {}), **session.get_bootstrap_env_vars()}
            run = client.runs.submit(job.id, [launched])
            with self._cancelling(run):
                session.report_launched({"extras": {"titan_run": run.id}})
                context.log.info(f"[pipes] started Titan run {run.id}")
                for piece in _followed(client, job.id, run):
                    reader.feed(piece)
                run.wait()
            reader.feed("\n" if reader.rest else "")
            ended = client.jobs.get(run, job.id)
            metadata: dict[str, Any] = {"titan_run": run.id, "titan_attempts": ended.attempts}
            if ended.state != "COMPLETED" or reader.is_cut_off:
                reason = ended.reason if ended.state != "COMPLETED" else _CUT_OFF
                raise dagster.Failure(
                    f"Titan job {run.id}/{job.id} is {ended.state}: {reason}",
                    metadata={**metadata, "log": dagster.MetadataValue.text(reader.tail)},
                )
            reader.deliver()
        return dagster.PipesClientCompletedInvocation(session, metadata=metadata)

    @contextlib.contextmanager
    def _cancelling(self, run: RunHandle) -> Iterator[None]:
        try:
            yield
        except (dagster.DagsterExecutionInterruptedError, KeyboardInterrupt):
            if self._forward_termination:
                with contextlib.suppress(Conflict):  # it has just ended
                    run.cancel()
            raise


_CUT_OFF: Final = (
    "its Pipes messages are incomplete; was `open_dagster_pipes` closed, and the log kept?"
)


def _followed(client: TitanClient, job: str, run: RunHandle) -> Iterator[str]:
    """The job's log. A lost log is an error only if it held the reports of a completed job."""
    try:
        yield from client.jobs.follow_logs(job, run=run)
    except NotFound:
        run.wait()
        if run.status() == "COMPLETED":
            raise


class _LogReader(dagster.PipesMessageReader):
    """Separates messages from other output, and holds back reports until the job has completed."""

    def __init__(self) -> None:
        self.rest = ""  # of a line
        self.tail = ""
        self._held: list[Any] = []  # of the newest attempt
        self._has_opened = self._is_damaged = False

    @contextlib.contextmanager
    def read_messages(self, handler: dagster.PipesMessageHandler) -> Iterator[dict[str, str]]:
        self._handler = handler
        yield {"stdio": "stdout"}

    def no_messages_debug_text(self) -> str:
        return "The Titan job's log has no Pipes messages. Does it call `open_dagster_pipes`?"

    @property
    def is_cut_off(self) -> bool:
        """Whether reports may be missing."""
        is_closed = any(message["method"] == "closed" for message in self._held)
        return self._is_damaged or (self._has_opened and not is_closed)

    def feed(self, text: str) -> None:
        *lines, self.rest = (self.rest + text).split("\n")
        if len(self.rest) > PIPES_LINE_CHARS_MAX:
            lines.append(self.rest)
            self.rest = ""
        for line in lines:
            self._take(line)

    def deliver(self) -> None:
        for message in self._held:
            self._handler.handle_message(message)

    def _take(self, line: str) -> None:
        """A message may follow output that has no newline, such as a progress bar."""
        while (at := line.find(_MESSAGE)) >= 0:
            try:
                message, end = json.JSONDecoder().raw_decode(line, at)
            except ValueError:  # of a killed attempt, or mixed with the output of another thread
                self._is_damaged = True
                self._print(line[: at + len(_MESSAGE)], end="")
                line = line[at + len(_MESSAGE) :]
                continue
            self._handle(message)
            line = line[:at] + line[end:]
            if not line:
                return
        self._print(line)

    def _handle(self, message: Any) -> None:
        if message["method"] in _LOG_METHODS:
            self._handler.handle_message(message)
        elif message["method"] != "opened":
            self._held.append(message)
        else:
            self._held, self._is_damaged = [], False
            if not self._has_opened:
                self._handler.handle_message(message)
            self._has_opened = True

    def _print(self, text: str, *, end: str = "\n") -> None:
        """Dagster's compute log captures it."""
        sys.stdout.write(text + end)
        self.tail = (self.tail + text + end)[-_TAIL_CHARS:]
