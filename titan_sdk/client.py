"""`TitanClient` with the answers that Titan v1's scripts compare with texts and truth values."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from titan import sdk
from titan.errors import NotFound, TitanError
from titan.ids import strip_v1_prefix
from titan.sdk.transport.discovery import first_masters
from titan.spec.durations import Duration, seconds_of
from titan.spec.file_names import to_text
from titan_sdk.job import RETRIES

if TYPE_CHECKING:
    from typing import Self

    from titan.api.jobs import JobView

_HOST, _, _PORT = first_masters(None)[0].rpartition(":")
TITAN_HOST: Final = _HOST
TITAN_PORT: Final = int(_PORT)

_GATE: Final = "titan:hitl:status:"  # the keys by which v1 let gates be decided
_DECISIONS: Final = ("APPROVED", "REJECTED")
_LIVE: Final = ("PENDING", "RUNNING", "WAITING")


class Accepted(str):
    """The string "DAG_ACCEPTED", with the new run's methods, such as `wait()` and `logs()`."""

    def __new__(cls, run: sdk.RunHandle) -> Self:
        """Creates the string for a submitted run."""
        made = super().__new__(cls, "DAG_ACCEPTED")
        made.run = run
        return made

    run: sdk.RunHandle

    def __getattr__(self, name: str) -> Any:
        return getattr(self.run, name)


class TitanClient(sdk.TitanClient):
    """A v1-compatible client. Methods that are not overridden here behave as in `titan.sdk`."""

    def submit_dag(
        self, name: str, jobs: Iterable[Any], agent_run_id: str | None = None, **more: Any
    ) -> Any:
        """Submits `jobs` as a new run. Returns "DAG_ACCEPTED"."""
        return Accepted(self.runs.submit(name, jobs, agent_run_id, **more))

    def submit_job(self, job: Any, **more: Any) -> Any:
        """Submits one job as a new run. Returns "DAG_ACCEPTED"."""
        return self.submit_dag(job.id, [job], **more)

    def submit_yaml(
        self,
        path: Any,
        agent_run_id: str | None = None,
        wait: bool = False,
        poll_interval: float = 2,
        timeout: Duration = 300,
        **more: Any,
    ) -> Any:
        """Submits a pipeline YAML file. Its jobs are retried 3 times unless it says otherwise.

        With `wait`, returns whether all jobs completed and all services became ready within `timeout`
        seconds.
        """
        from titan.pipeline_file.loader import FileWithDefaults

        file = FileWithDefaults(os.fspath(path), {"retries": RETRIES})
        begun = Accepted(self.runs.submit_yaml(file, agent_run_id, **more))
        if not wait:
            return begun
        until_s = time.monotonic() + seconds_of(timeout)
        while time.monotonic() < until_s:
            states = {self._state(job) for job in self.jobs.list(begun.run)}
            if not states.intersection(_LIVE):
                return states <= {"COMPLETED", "SKIPPED"}
            time.sleep(min(poll_interval, 1.0))
        return False

    @staticmethod
    def _state(job: JobView) -> str:
        """That of a service is COMPLETED once it answers."""
        return "COMPLETED" if job.health == "healthy" else job.state

    def _job_named(self, job_id: object, run: str | None) -> str:
        """`DAG-x` is the job of that name if there is one, and otherwise `x`, as v1 printed it."""
        name = str(job_id)
        if name != strip_v1_prefix(name):
            try:
                self.jobs.get(name, run=run)
            except NotFound:
                return strip_v1_prefix(name)
        return name

    def get_job_status(self, job_id: object, run: str | None = None) -> str:
        """Returns a job's state, or "NULL" if it does not exist. A ready service is COMPLETED."""
        try:
            return self._state(self.jobs.get(self._job_named(job_id, run), run=run))
        except NotFound:
            return "NULL"

    def fetch_logs(self, job_id: object, run: str | None = None, **more: Any) -> str:
        """Returns a job's log, or "" if there is none."""
        try:
            return self.jobs.logs(self._job_named(job_id, run), run=run, **more)
        except NotFound:
            return ""

    def store_put(self, key: str, value: Any, **more: Any) -> Any:
        """Stores a value as text and returns "OK". Setting a gate's key approves or rejects the gate."""
        gate = key.removeprefix(_GATE)
        if gate != key and value in _DECISIONS:
            (self.gates.approve if value == "APPROVED" else self.gates.reject)(gate)
            return "OK"
        self.store.set(key, value if isinstance(value, str | bytes) else str(value), **more)
        return "OK"

    def store_get(self, key: str) -> Any:
        """Returns the value of a key, or None."""
        return self.store.get(key)

    def store_sadd(self, key: str, member: str, **more: Any) -> int:
        """Adds a member to a set. Returns 1 if it is new, and 0 otherwise."""
        return self.store.sadd(key, member, **more)

    def store_smembers(self, key: str) -> list[str]:
        """Returns the members of a set."""
        return self.store.smembers(key)

    def deploy_script(self, path: Any, args: Any = None) -> Any:
        """Uploads a script without running it. Returns "DEPLOY_SUCCESS"."""
        answer = self.upload_file(path)
        return "DEPLOY_SUCCESS" if answer == "UPLOAD_SUCCESS" else answer

    def upload_file(self, path: Any) -> str:
        """Uploads a file. Returns "UPLOAD_SUCCESS", or a message that starts with "ERROR"."""
        key = f"uploads/{to_text(Path(path).name)}"
        return _told(lambda: self.artifacts.publish(key, path))

    def upload_project_folder(self, folder: Any, name: str | None = None) -> str:
        """Uploads a folder for use as `"<name>.zip/main.py"`. Returns the same values as
        `upload_file`.
        """
        return _told(lambda: self.artifacts.upload_folder(folder, name or ""))

    def publish_artifact(self, key: str, file: Any) -> Any:
        """Stores a file under a key. Returns True."""
        self.artifacts.publish(key, file)
        return True

    def get_artifact(self, key: str, save_path: Any = None) -> Any:
        """Downloads an artifact, by default to the current directory. Returns whether it exists."""
        files = self._there()._session.artifacts
        return self._call(files.get(key, save_path or Path.cwd())) is not None

    def fetch_artifact(self, name: str, save_path: Any = None, run: str | None = None) -> Any:
        """Downloads an uploaded file. Returns whether it exists."""
        files = self._there()._session.artifacts
        return self._call(files.fetch(name, save_path or Path.cwd(), run)) is not None

    def stop_service(self, job_id: str, run: str | None = None) -> str:
        """Stops a service, and returns `"STOPPED: DAG-<id>"`, also if it had already stopped."""
        name = strip_v1_prefix(job_id)
        is_own_name = name == job_id or self.services.list(job_id, run)
        self._call(self._there().services._stop(job_id if is_own_name else name, run))
        return f"STOPPED: DAG-{name}"


def _told(work: Any) -> str:
    try:
        work()
    except (OSError, TitanError) as error:
        return f"ERROR: {error}"
    return "UPLOAD_SUCCESS"
