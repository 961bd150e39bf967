"""`TitanJob`: a job as Python code declares it.

Holds what the user gave, checks it at once, and becomes a `JobSpec` when it is submitted. Fields are
read by the table that the YAML loader uses; only names and the unit of `delay` differ.
"""

from __future__ import annotations

import copy
import functools
import keyword
import os
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path, PosixPath
from types import NoneType
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from titan.spec.fields import Field
    from titan.spec.model import JobSpec

_V1_GATE_WAIT_S: Final = 172_800
SDK_NAMES: Final = {  # where `TitanJob` names a field in another way
    "id": "id",
    "type": "job_type",
    "file": "filename",
    "depends_on": "parents",
    "with": "parameters",
}
_PLAIN: Final = frozenset((str, bytes, int, float, bool, NoneType, PosixPath))  # cannot change
_Kept = tuple[Any, ...]


class TitanJob:
    """One job of a run.

    `filename`: a script or executable on this machine; it travels with the run. With `is_archive` it
    is a zip file whose entry point is `main.py`, else `__main__.py`, else its only script (`.py` or
    `.sh`), each looked for at the top or inside the one folder that holds everything;
    "agent.zip/main.py" is that file of the folder that was uploaded as "agent". With `bundle`
    (the digest that `upload_project_folder` answered) it is a path in that bundle instead.
    `command`: an argument list, or a line for bash, instead of a file; with `shell="strict"` several lines
    end at the first that fails. `script_content`: the script's
    text instead of a file; Python unless its first line names a shell.
    `args`: a string, split as a shell splits words; a list; or bytes, which are one argument.
    `requirements`: lines, or the path of a requirements file, on this machine or, with `bundle`, in it.
    `job_type="gate"` asks people: `hitl_message`, `approvers`, `form`, `max_wait_seconds`; a job of another
    type with a `hitl_message` gets such a gate put after it. `job_type="pipeline"` runs the saved
    `pipeline` of that name and `version` (0: the latest) with these `parameters`.
    `secrets`: names of the cluster's secrets, each in the variable of its name; within a value of `env`,
    `${{ secrets.X }}` stands for one.
    `when`: a condition such as "outputs.a.n > 3", asked once the `trigger` holds; false skips the job.
    `foreach`: a list, or an expression that comes to one: the job runs once per element, which
    `current().item` is, and joins what they put out. The name of such a job above: once for each of its
    instances, as soon as that has ended.
    `${{ outputs.count.rows }}` in args, env, command, resources and others is filled in just before the job
    starts; `count.output("rows")` of the job above writes it.
    `delay`, `retry_backoff_ms` and `retry_backoff_cap_ms` are milliseconds, `timeout`, `queue_timeout` and
    `stop_timeout` (from TERM to KILL; 0: as the worker has it) seconds.

    `on_oom="x2"`, or `{"memory_mb": "x2", "max": 64000}`: after it ran out of memory the retry gets more.
    `cache="7d"`: so long its result is used again while its inputs, arguments and code are the same.
    With `{"for": "7d", "files": ["uv.lock"]}` only these project files and its own code count.
    `lost_after`: how long to wait for a disconnected worker before rerunning, in seconds or as "10m".
    `preemptible`: it gives its place to a job with a higher priority, and runs again later.
    `concurrency={"key": "db", "limit": 4}`, `rate={"openai": "60/m"}`: limits across runs.

    Raises `FileNotFoundError` for a file that is not there, `TypeError` for an unknown field and
    `InvalidSpec` for values that cannot be, or that ask for what this version does not run.
    """

    def __init__(  # noqa: PLR0917 - the positions are v1's
        self,
        job_id: str,
        filename: str | os.PathLike[str] | None = None,
        job_type: str = "RUN_PAYLOAD",
        args: str | bytes | Sequence[object] | None = None,
        parents: Iterable[str] | None = None,
        port: int = 0,
        is_archive: bool = False,
        priority: int = 1,
        delay: int = 0,
        affinity: bool = False,
        requirement: str | Sequence[str] = "GENERAL",
        hitl_message: str | None = None,
        max_wait_seconds: int = _V1_GATE_WAIT_S,
        *,
        command: str | bytes | Sequence[object] | None = None,
        script_content: str | None = None,
        env: Mapping[str, object] | None = None,
        trigger: str = "all_success",
        when: str | None = None,
        resources: Mapping[str, float] | None = None,
        retries: int = 3,
        retry_backoff_ms: int = 1000,
        retry_backoff_cap_ms: int = 60_000,
        no_retry_exit_codes: Sequence[int] = (),
        timeout: float = 86_400,
        queue_timeout: float | None = None,
        stop_timeout: float = 0,
        health: Mapping[str, Any] | None = None,
        restart: Mapping[str, Any] | None = None,
        secrets: Sequence[str] = (),
        artifacts: Mapping[str, Any] | None = None,
        foreach: str | Sequence[Any] | None = None,
        isolation: str = "process",
        image: str | None = None,
        bundle: str | None = None,
        network: bool | None = None,
        limits: Mapping[str, int] | None = None,
        python: str | None = None,
        requirements: str | os.PathLike[str] | Sequence[str] | None = None,
        approvers: int | Mapping[str, Any] | None = None,
        form: Mapping[str, Any] | None = None,
        pipeline: str | None = None,
        version: int = 0,
        parameters: Mapping[str, Any] | None = None,
        shell: str = "bash",
        on_oom: str | Mapping[str, Any] | None = None,
        preemptible: bool = False,
        cache: float | str | Mapping[str, Any] = 0,
        concurrency: int | str | Mapping[str, Any] | Sequence[Any] | None = None,
        rate: Mapping[str, Any] | None = None,
        lost_after: float | str | None = None,
    ) -> None:
        self.id = job_id
        self.filename = filename
        self.job_type = job_type
        self.args = args
        self.parents = [parents] if isinstance(parents, str) else list(parents or ())
        self.port = port
        self.is_archive = is_archive
        self.priority = priority
        self.delay = delay
        self.affinity = affinity
        self.requirement = requirement
        self.hitl_message = hitl_message
        self.max_wait_seconds = max_wait_seconds
        self.command = command
        self.script_content = script_content
        self.env = env
        self.trigger = trigger
        self.when = when
        self.resources = resources
        self.retries = retries
        self.retry_backoff_ms = retry_backoff_ms
        self.retry_backoff_cap_ms = retry_backoff_cap_ms
        self.no_retry_exit_codes = no_retry_exit_codes
        self.timeout = timeout
        self.queue_timeout = queue_timeout
        self.stop_timeout, self.lost_after = stop_timeout, lost_after
        self.health = health
        self.restart = restart
        self.secrets = secrets
        self.artifacts = artifacts
        self.foreach = foreach
        self.isolation = isolation
        self.image = image
        self.bundle = bundle
        self.network = network
        self.limits = limits
        self.python = python
        self.requirements = requirements
        self.approvers = approvers
        self.form = form
        self.pipeline = pipeline
        self.version = version
        self.parameters = parameters
        self.shell = shell
        self.on_oom, self.preemptible, self.cache = on_oom, preemptible, cache
        self.concurrency, self.rate = concurrency, rate
        self._check_file()
        spec = self._read()
        before = None if isinstance(requirements, str | os.PathLike) else _kept(vars(self).values())
        self._spec = spec, before  # jobs are made once and submitted as they are, 100,000 at a time

    def __repr__(self) -> str:
        return f"TitanJob({self.id!r})"

    def output(self, *keys: str | int) -> str:
        """What the job will have put out, or a part of it, for a field of a job below it:
        `args=[count.output("rows")]`, `env={"DIR": f"/data/{count.output('day')}"}`."""
        path = "".join(
            f"[{key!r}]" if _needs_brackets(key) else f".{key}" for key in (self.id, *keys)
        )
        return f"${{{{ outputs{path} }}}}"

    @property
    def source(self) -> Path | None:
        """The local file that has to travel, or None."""
        if self.filename is None or self.bundle is not None or self.uploaded is not None:
            return None
        return Path(self.filename)

    @property
    def uploaded(self) -> tuple[str, str] | None:
        """Of an archive that `upload_project_folder` has sent: its name, and the file in it to run."""
        if not self.is_archive or self.filename is None or self.bundle is not None:
            return None
        archive, _, entry = os.fspath(self.filename).partition(".zip/")
        return (archive, entry) if archive and entry else None

    def in_bundle(self, digest: str, file: str) -> TitanJob:
        """The same job with its file in a bundle that the cluster has."""
        made = copy.copy(self)
        made.filename, made.bundle, made.is_archive = file, digest, False
        return made

    def to_spec(self, *, file: str | None = None, bundle: str | None = None) -> JobSpec:
        """The declared form. `file` and `bundle`: where the job's file lies once it is packed.

        Raises `InvalidSpec` with everything that is wrong with this job.
        """
        spec, before = self._spec
        if before is None or not _is_as_kept(before, vars(self).values()):
            spec = self._read()
        if file is None and bundle is None:
            return spec
        from msgspec.structs import replace

        from titan.ids import Digest

        return replace(
            spec,
            file=spec.file if file is None else file,
            bundle=spec.bundle if bundle is None else Digest(bundle),
        )

    def _read(self) -> JobSpec:
        """The declaration as it stands."""
        from titan.ids import Digest
        from titan.spec import conditions, gates, job_texts, secrets
        from titan.spec.model import JobSpec
        from titan.spec.problems import Problems

        problems = Problems(f"job {self.id!r}")
        attrs = self._attrs(problems)
        self._check_work(problems, kind=attrs.get("type", "run"))
        why = gates.why_not_declared(attrs)
        if why:
            problems.add(why)
        problems.raise_if_any()
        if self.bundle:
            attrs["bundle"] = Digest(self.bundle)
        for fault in job_texts.faults(attrs, problem_of=conditions.problem_of):
            problems.add(fault.message, field=fault.field)
        problems.raise_if_any()
        spec = JobSpec(**job_texts.declared(secrets.taken_apart(attrs)))
        self._check_isolation(spec, problems)
        return spec

    def _attrs(self, problems: Any) -> dict[str, Any]:
        from titan.spec import unavailable
        from titan.spec.service_values import service_faults
        from titan.spec.values import number

        given = self.__dict__
        attrs: dict[str, Any] = {}
        closed, table = _fields()
        for name, default in closed:
            if given[name] is not default:
                self._refuse(problems, name, unavailable.field_refusal(name, given[name]))
        for field, name, default in table:
            value = given[name]
            if value is default or value is None:
                continue  # the model has the same defaults
            if name != "foreach" and value in (default, []):
                continue  # given, and yet the default; for each of an empty list is something else
            if name == "delay" and (count := number(value)) is not None:
                value = count / 1000  # the table counts in seconds
            try:
                read = field.read(self._given(name, value))
            except (ValueError, TypeError) as why:
                problems.add(str(why), field=name)
                continue
            self._refuse(problems, name, unavailable.value_refusal(field.name, read))
            attrs.update({field.attr: read} if field.attr else read)
        for fault in service_faults(attrs, needs_port=False):
            problems.add(fault.message, field=fault.field)
        return attrs

    def _given(self, name: str, value: Any) -> Any:
        if name == "filename":
            return os.fspath(value)
        if name == "requirements" and isinstance(value, str | os.PathLike):
            if self.bundle is not None:
                return os.fspath(value)
            from titan.spec import requirements

            return requirements.read(value)  # it does not travel, so its lines do
        return value

    @staticmethod
    def _check_isolation(spec: JobSpec, problems: Any) -> None:
        from titan.spec import conditions, isolation, requirements, secrets

        if fault := (
            isolation.why_not_declared(spec) or conditions.why_not(spec) or secrets.why_not(spec)
        ):
            problems.add(fault)
        if spec.requirements:
            try:
                requirements.check(spec.requirements)
            except ValueError as why:
                problems.add(str(why), field="requirements")
        problems.raise_if_any()

    @staticmethod
    def _refuse(problems: Any, name: str, why: str | None) -> None:
        if why is not None:
            problems.add(why, field=name)

    def _check_work(self, problems: Any, *, kind: str) -> None:
        from titan.ids import is_digest
        from titan.spec.model import UNATTENDED

        ways = [
            name
            for name in ("filename", "command", "script_content")
            if getattr(self, name) is not None
        ]
        if self.is_archive and "command" in ways and "filename" in ways:
            ways.remove("filename")  # the archive is where the command runs
        if (kind == "pipeline") != (self.pipeline is not None):
            problems.add("belongs to jobs of type pipeline, and to each of them", field="pipeline")
        if kind in UNATTENDED and ways:
            problems.add(f"a job of type {kind} runs nothing itself", field=ways[0])
        if kind not in UNATTENDED and len(ways) != 1:
            problems.add("needs exactly one of filename, command and script_content")
        if self.is_archive and self.filename is None:
            problems.add("is_archive needs a filename")
        if self.bundle is not None and not is_digest(self.bundle):
            problems.add("must be the digest of an uploaded bundle", field="bundle")

    def _check_file(self) -> None:
        source = self.source
        if source is not None and not source.is_file():
            raise FileNotFoundError(f"job {self.id!r}: no such file: {source}")


def _needs_brackets(key: str | int) -> bool:
    return not (isinstance(key, str) and key.isidentifier() and not keyword.iskeyword(key))


def _kept(values: Iterable[Any]) -> _Kept | None:
    """The values as they are now, to be compared; None when one of them could change unseen."""
    found = []
    for value in values:
        if type(value) in _PLAIN:
            found.append(value)
        elif type(value) in (list, tuple) and all(type(one) in _PLAIN for one in value):
            found.append(value.copy() if isinstance(value, list) else value)
        else:
            return None
    return tuple(found)


def _is_as_kept(before: _Kept, values: Iterable[Any]) -> bool:
    """Whether the first of `values` are what `_kept` answered, the very same or lists of the same."""
    for was, now in zip(before, values, strict=False):
        if now is not was and not (type(now) is list is type(was) and now == was):
            return False
    return True


def _defaults() -> dict[str, Any]:
    init: Any = TitanJob.__init__
    code = init.__code__
    positional = code.co_varnames[: code.co_argcount]
    with_default = positional[-len(init.__defaults__) :]
    return {**dict(zip(with_default, init.__defaults__, strict=True)), **init.__kwdefaults__}


_DEFAULTS: Final = _defaults()


@functools.cache
def _fields() -> tuple[list[tuple[str, Any]], list[tuple[Field, str, Any]]]:
    """What `TitanJob` reads of itself: names and defaults of what this version does not run, then of the
    fields of the table. Made once, since a run may have 100,000 jobs."""
    from titan.spec import unavailable
    from titan.spec.fields import JOB_FIELDS

    names = [SDK_NAMES.get(field.name, field.name) for field in JOB_FIELDS]
    return (
        [(name, _DEFAULTS[name]) for name in unavailable.FIELDS],
        [(field, name, _DEFAULTS.get(name)) for field, name in zip(JOB_FIELDS, names, strict=True)],
    )
