"""The eleven tools of Titan v1 by name, arguments and answers, which are JSON in a text.

Where v1 answered an error as such a text, the call fails here: an assistant then knows that nothing began.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from titan.api.operations.names import Pick, Target, resolve, runs_with_job
from titan.errors import InvalidSpec, NotFound
from titan.ids import strip_v1_prefix
from titan.mcp import answers
from titan.mcp.service import Tools, tool
from titan.sdk import TitanJob
from titan.sdk.jobs.shared_folder import python_script
from titan.sdk.logs import lines_of
from titan.sdk.transport.discovery import first_masters
from titan.spec.foreign_words import STORED_JOB_KEYS

_SHELL: Final = re.compile(r"#!(?!.*python)")
_LOG_LINES: Final = 200
_RETRIES: Final = 3  # as in Titan v1
_JOB_KEYS: Final = (
    "job_id",
    "script_content",
    "command",
    "args",
    "requirement",
    "priority",
    "parents",
    "hitl_message",
    "env",
    "retries",
    "timeout",
)


class ReadTools(Tools):
    """The tools that change nothing."""

    @tool
    async def ping_master(self) -> str:
        """Check that the cluster is reachable and return its leader. Call this first."""
        info = await self.client.cluster.status()
        online = [one for one in await self.client.workers.list() if one.state == "online"]
        host, _, port = (info.leader or first_masters(None)[0]).rpartition(":")
        return answers.as_json(
            {
                "status": "ok",
                "host": host,
                "port": int(port),
                "message": f"{len(info.masters)} masters, {len(online)} workers online",
            }
        )

    async def _target(self, job_id: str, *, may_be_run: bool) -> Target:
        """v1's tools printed the job `x` as `DAG-x`."""
        session, name = self.client._session, strip_v1_prefix(job_id)
        if name != job_id and await runs_with_job(session, job_id):
            name = job_id
        return await resolve(session, Target.parse(name), may_be_run=may_be_run)

    @tool
    async def get_job_status(self, job_id: str) -> str:
        """Return the state of a run by ID, or of a job in the latest run that has it.

        One of PENDING, RUNNING, WAITING, COMPLETED, FAILED, DEAD, CANCELLED or SKIPPED; UNKNOWN
        if not found.
        """
        try:
            run, job = await self._target(job_id, may_be_run=True)
            found = self.client.jobs.get(job, run=run or None) if job else self.client.runs.get(run)
            status = (await found).state
        except NotFound:
            status = "UNKNOWN"
        return answers.as_json({"job_id": job_id, "status": status})

    @tool
    async def get_job_logs(self, job_id: str) -> str:
        """Return the end of a job's log in the latest run that has it. Use `read_log` for more."""
        run, job = await self._target(job_id, may_be_run=False)
        lines = lines_of(await self.client.jobs.logs(job or job_id, run=run or None))
        shown = lines[-_LOG_LINES:]
        while sum(map(len, shown)) > answers.ANSWER_CHARS_MAX and len(shown) > 1:
            shown = shown[len(shown) // 2 :]
        text = "\n".join(shown)[-answers.ANSWER_CHARS_MAX :] or "(no logs available)"
        found: dict[str, object] = {"job_id": job_id, "logs": text}
        if len(shown) < len(lines):
            found["left_out"] = f"{len(lines) - len(shown)} earlier lines; see read_log"
        return answers.as_json(found)

    @tool
    async def store_get(self, key: str, offset: int = 0) -> str:
        """Read a value from the shared key-value store. Returns "NULL" for a missing key."""
        value = await self.client.store.get(key)
        text = "NULL" if value is None else str(value)
        end = max(0, offset) + answers.ANSWER_CHARS_MAX
        more = {"left_out": f"call again with offset={end}"} if len(text) > end else {}
        return answers.as_json({"key": key, "value": text[max(0, offset) : end], **more})


class SubmitTools(Tools):
    """The tools that start runs and write."""

    @tool
    async def submit_single_job(
        self,
        job_id: str,
        script_content: str,
        args: str = "",
        requirement: str = "GENERAL",
        priority: int = 1,
        *,
        env: dict[str, str | int | float] | None = None,
        retries: int | None = None,
        timeout: float | str | None = None,
    ) -> str:
        """Run a Python script on the cluster. `args` are separated by spaces.

        `requirement` is a required worker tag, such as GPU. Higher `priority` runs first.
        `retries` defaults to 3: pass 0 if the script must not run again after it fails. `timeout`
        limits each attempt, in seconds or as "10m".
        """
        job = _job(
            {
                "job_id": job_id,
                "script_content": script_content,
                "args": args,
                "requirement": requirement,
                "priority": priority,
                "env": env,
                "retries": retries,
                "timeout": timeout,
            }
        )
        run = await self.service.started(
            lambda agent: self.client.runs.submit(job.id, [job], agent)
        )
        return _submitted(run, job_id=job_id)

    @tool
    async def submit_dag_pipeline(
        self, dag_name: str, jobs_json: list[dict[str, Any]] | str, agent_run_id: str = ""
    ) -> str:
        """Run a DAG of jobs.

        `jobs_json` is a list of {"job_id", "script_content", "args", "requirement", "priority",
        "parents": ["job_id", …], "env": {…}, "retries", "timeout", "hitl_message"}, or that list as
        JSON text. Use `command` instead of `script_content` for a bash command. `retries` defaults
        to 3. `timeout` limits each attempt, in seconds or as "10m". `hitl_message` requires human
        approval before downstream jobs start.
        """
        jobs = _jobs(jobs_json)
        run = await self.service.started(
            lambda agent: self.client.runs.submit(dag_name, jobs, agent), agent_run_id
        )
        return _submitted(
            run,
            dag_name=dag_name,
            job_count=len(jobs),
            agent_run_id=self.service.joined(agent_run_id),
        )

    @tool
    async def submit_yaml_pipeline(self, yaml_path: str, agent_run_id: str = "") -> str:
        """Run a pipeline file stored on this server's machine, uploading its folder."""
        run = await self.service.started(
            lambda agent: self.client.runs.submit_yaml(yaml_path, agent), agent_run_id
        )
        return _submitted(run, yaml_path=yaml_path)

    @tool
    async def store_put(self, key: str, value: str) -> str:
        """Write a string to the shared key-value store."""
        await self.client.store.set(key, value)
        return answers.as_json({"status": "ok", "key": key, "master_response": "OK"})

    @tool
    async def deploy_script(self, script_name: str, script_content: str) -> str:
        """Store a Python script in the cluster without running it. Its name must end in .py."""
        if not script_name.endswith(".py") or "/" in script_name:
            raise InvalidSpec("script_name must be a file name ending in .py")
        with TemporaryDirectory() as folder:
            path = Path(folder, script_name)
            path.write_text(script_content, encoding="utf-8")
            await self.client.artifacts.upload(path)
        return answers.as_json(
            {"status": "deployed", "script_name": script_name, "master_response": "DEPLOY_SUCCESS"}
        )


class GateTools(Tools):
    """The tools that answer for people."""

    pick = Pick.ACTIVE

    @tool
    async def approve_hitl_gate(
        self, gate_id: str, comment: str = "", answers_json: str = "", run_id: str = ""
    ) -> str:
        """Approve a gate, such as hitl-gate-build, so that the jobs after it begin. Ask your user first.

        `answers_json` is a JSON object that fills in the gate's form; `list_gates` shows its fields.
        The approval is refused if the answers have changed since `list_gates` showed them. Changing an
        answer voids the approvals of others. `run_id` is needed if the gate waits in several runs.
        """
        given = _parsed(answers_json, name="answers_json") if answers_json else None
        if not isinstance(given, dict | None):
            raise InvalidSpec("answers_json must be an object")
        gate = await self.service.gate_as_seen(gate_id, run_id)
        done = await self.client.gates.approve(
            gate, comment=comment, answers=given, seen=gate.answers
        )
        self.service.gates_seen.pop((gate.run, gate.id), None)
        if done.state == "WAITING":
            said = f"{done.approvals} of {done.wanted} approvals; still pending"
        else:
            said = "downstream jobs continue"
        return answers.as_json(
            {"status": "approved", "gate_id": gate_id, "run_id": done.run, "message": said}
        )

    @tool
    async def reject_hitl_gate(self, gate_id: str, comment: str = "", run_id: str = "") -> str:
        """Reject a gate. The gate fails, and downstream jobs do not run."""
        gate = await self.service.gate_as_seen(gate_id, run_id)
        self.service.gates_seen.pop((gate.run, gate.id), None)
        done = await self.client.gates.reject(gate, comment=comment)
        said = "downstream jobs do not run"
        return answers.as_json(
            {"status": "rejected", "gate_id": gate_id, "run_id": done.run, "message": said}
        )


def _submitted(run: str, **facts: object) -> str:
    return answers.as_json(
        {"status": "submitted", **facts, "run_id": run, "master_response": "DAG_ACCEPTED"}
    )


def _parsed(text: str, *, name: str) -> Any:
    try:
        return json.loads(text)
    except ValueError as error:
        raise InvalidSpec(f"{name} is not valid JSON: {error}") from None


def _jobs(given: list[dict[str, Any]] | str) -> list[TitanJob]:
    listed = _parsed(given, name="jobs_json") if isinstance(given, str) else given
    if (
        not isinstance(listed, list)
        or not listed
        or not all(isinstance(one, dict) for one in listed)
    ):
        raise InvalidSpec("jobs_json must be a non-empty list of objects")
    return [_job(one) for one in listed]


def _job(given: dict[str, Any]) -> TitanJob:
    """Raises `InvalidSpec` for a field that is not known."""
    if "job_id" not in given:
        raise InvalidSpec("each job requires a job_id")
    if unknown := sorted(given.keys() - set(_JOB_KEYS)):
        raise InvalidSpec(
            f"job {given['job_id']!r}: unknown field {unknown[0]!r}", hint=", ".join(_JOB_KEYS)
        )
    fields = {
        STORED_JOB_KEYS.get(name, name): value
        for name, value in given.items()
        if value is not None and name != "args"
    }
    script = fields.get("script_content")
    if isinstance(script, str) and not _SHELL.match(script):
        fields["script_content"] = python_script(f"job-{given['job_id']}.py", script.encode())
    words = given.get("args") or ""
    fields.setdefault("retries", _RETRIES)
    return TitanJob(args=words.split() if isinstance(words, str) else words, **fields)
