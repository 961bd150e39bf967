"""A back end for `django.tasks`, which needs Django 6.

    TASKS = {"default": {"BACKEND": "titan.integrations.django.TitanBackend"}}

Each enqueued task is a detached call of `run_enqueued`, whose argument describes it in JSON. Queued calls
name that function and hold that JSON, so both must stay readable.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import hashlib
import inspect
import json
import math
import os
import re
import sys
import time
import traceback
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import django
from django import db
from django.apps import apps
from django.conf import ENVIRONMENT_VARIABLE, settings
from django.core import checks, mail
from django.tasks import base, signals
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import TaskContext, TaskError, TaskResult, TaskResultStatus
from django.tasks.exceptions import InvalidTask, InvalidTaskBackend, TaskResultDoesNotExist
from django.utils import timezone
from django.utils.json import normalize_json
from django.utils.module_loading import import_string

from titan import sdk
from titan.errors import UserError
from titan.limits import CLIENT_DEADLINE_S
from titan.spec.labels import APPLICATION_LABEL, FOLLOWS_LABEL

if TYPE_CHECKING:
    from titan.sdk.futures.stored_calls import JobView, StoredCall

_DEFAULT_PRIORITY: Final = 1  # Titan's, which stands for Django's 0
_NAME_CHARS: Final = 100
_GROUPS: Final = ("queues", "tasks")
_RESERVED: Final = frozenset(
    ("after", "cache", "delay", "detach", "idempotency_key", "priority", "serializer", "setup")
)
# The paths of the task that a worker runs, and of those that have enqueued it one after the other.
_chain: Final = ContextVar[tuple[str, ...]]("django_tasks", default=())
_STATUSES: Final = {
    "PENDING": TaskResultStatus.READY,
    "RUNNING": TaskResultStatus.RUNNING,
    "WAITING": TaskResultStatus.RUNNING,
    "COMPLETED": TaskResultStatus.SUCCESSFUL,
}


class SchedulableTask(base.Task):  # type: ignore[misc]
    """A Django task that `titan deploy` accepts."""

    @functools.cached_property
    def titan_task(self) -> sdk.Task[..., Any]:
        """The Titan task that a saved pipeline runs, with the parameters of this one."""

        @functools.wraps(self.func)
        def run(*args: Any, **kwargs: Any) -> Any:
            return run_enqueued(_request_for(self, args, kwargs))

        signature = inspect.signature(self.func)
        parameters = list(signature.parameters.values())[int(self.takes_context) :]
        vars(run)["__signature__"] = signature.replace(parameters=parameters)
        run.__qualname__ += ".titan_task"  # Workers find it by this name.
        return sdk.task(run, **self.get_backend()._options_of(self))


class TitanBackend(BaseTaskBackend):  # type: ignore[misc]
    """Runs Django's tasks on the cluster that `TITAN_MASTERS` and `TITAN_NAMESPACE` name.

    `OPTIONS` are those of `titan.sdk.task`. Its keys `queues` and `tasks` override them by the name of
    a queue and by the dotted path of a task.
    """

    task_class = SchedulableTask
    supports_async_task = supports_defer = supports_get_result = supports_priority = True

    def validate_task(self, task: base.Task) -> None:
        """Django runs `check` only if `django.tasks` is imported while the applications load."""
        super().validate_task(task)
        for error in _database_errors() if apps.ready else ():
            if not error.is_silenced():
                raise InvalidTaskBackend(str(error))

    def enqueue(
        self, task: base.Task, args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> TaskResult:
        """Returns once the task is durable. Raises as `Task.submit` during an outage."""
        request = _request_for(task, args, kwargs)
        call = self._caller_of(task).submit(request)
        result = _ready(call.id, json.loads(request), task)
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    async def aenqueue(
        self, task: base.Task, args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> TaskResult:
        """Does what `enqueue` does, without holding a thread while it waits."""
        request = _request_for(task, args, kwargs)
        call = await self._caller_of(task).submit_async(request)
        result = _ready(call.id, json.loads(request), task)
        await signals.task_enqueued.asend(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult:
        """Returns the task's current state. Raises `TaskResultDoesNotExist`, also once it has expired."""
        with _or_missing(result_id):
            return _result_of(self._read(result_id).result())

    async def aget_result(self, result_id: str) -> TaskResult:
        """Does what `get_result` does, without holding a thread while it waits."""
        with _or_missing(result_id):
            return _result_of(await asyncio.wrap_future(self._read(result_id)))

    def check(self, **kwargs: Any) -> list[checks.Error]:
        """Reports invalid `OPTIONS`, and a database that would be uploaded, when Django starts."""
        queues, tasks = (self.options.get(group, {}) for group in _GROUPS)
        try:
            for group in (queues, tasks):
                if not (isinstance(group, dict) and all(type(it) is dict for it in group.values())):
                    raise InvalidTaskBackend("`queues` and `tasks` must map names to options")
            if self.queues and (unknown := sorted(queues.keys() - self.queues)):
                raise InvalidTaskBackend(f"the queue {unknown[0]!r} is not in QUEUES")
            for path in tasks:
                _find(path)
        except (InvalidTask, InvalidTaskBackend) as error:
            problems = [str(error)]
        else:
            overrides: tuple[Any, ...] = ({}, *queues.values(), *tasks.values())
            problems = [text for one in overrides for text in _problems_of(self.options, one)]
        return [
            checks.Error(f"TASKS[{self.alias!r}]['OPTIONS']: {text}", id="titan.E001")
            for text in dict.fromkeys(problems)
        ] + _database_errors()

    def _read(self, result_id: str) -> Future[StoredCall]:
        from titan.sdk.futures.stored_calls import read_call

        timeout = self.options.get("submit_timeout", CLIENT_DEADLINE_S)
        return read_call(str(result_id), module=__name__, timeout=timeout)

    def _caller_of(self, task: base.Task) -> sdk.Task[[str], Any]:
        self.validate_task(task)
        _find(task.module_path)  # A worker would fail in the same way, where nobody waits for it.
        options = {"project_module": _settings_module(), **self._options_of(task), "detach": True}
        options["labels"] = {**options.get("labels", {}), "queue": task.queue_name}
        if task.module_path in _chain.get():
            options["labels"][FOLLOWS_LABEL] = _application()
        elif "TITAN_CALL_FOLDER" not in os.environ:  # A call may have waited since an old release.
            options["labels"][APPLICATION_LABEL] = _application()
        if task.run_after is not None:
            delay_ms = math.ceil((task.run_after.timestamp() - time.time()) * 1000)
            options["delay"] = timedelta(milliseconds=max(0, delay_ms))
        return sdk.task(run_enqueued, serializer="pickle", **options)

    def _options_of(self, task: base.Task) -> dict[str, Any]:
        name = re.sub(r"[^A-Za-z0-9._-]", "-", task.module_path)[-_NAME_CHARS:].lstrip("._-")
        env = {ENVIRONMENT_VARIABLE: _settings_module()}
        if settings.TIME_ZONE:
            env["TZ"] = settings.TIME_ZONE
        options = _merged(
            {"id": name, "env": env},
            self.options,
            self.options.get("queues", {}).get(task.queue_name, {}),
            self.options.get("tasks", {}).get(task.module_path, {}),
        )
        if "concurrency" in options:
            options["concurrency"] = _with_key(options["concurrency"], name)
        return {
            **options,
            "setup": django.setup,
            "priority": int(task.priority) + _DEFAULT_PRIORITY,
        }


def _application() -> str:
    """Many projects call their settings `config.settings`, but they do not share a database."""
    database = settings.DATABASES.get("default", {}).get("NAME", "")
    return hashlib.sha256(os.fsencode(f"{_settings_module()} {database}")).hexdigest()[:16]


def _settings_module() -> str:
    if name := settings.SETTINGS_MODULE or os.environ.get(ENVIRONMENT_VARIABLE):
        return str(name)
    raise InvalidTaskBackend(f"workers need {ENVIRONMENT_VARIABLE} to set Django up")


def _database_errors() -> list[checks.Error]:
    """Tests import their tasks before they replace the database or the cluster."""
    is_test = hasattr(mail, "outbox") or "pytest" in sys.modules or "titan.testing" in sys.modules
    if is_test or "TITAN_ATTEMPT" in os.environ or "TITAN_CALL_FOLDER" in os.environ:
        return []
    return [
        checks.Error(
            f"DATABASES[{alias!r}] would be uploaded, so tasks would write to a copy of it",
            hint="Move the file out of the project.",
            id="titan.E002",
        )
        for alias in _uploaded_databases()
    ]


@functools.cache
def _uploaded_databases() -> list[str]:
    from titan.sdk.futures.stored_calls import is_uploaded

    module = settings.SETTINGS_MODULE  # None after `settings.configure`, when nothing is uploaded
    return [
        alias
        for alias, one in (settings.DATABASES.items() if module else ())
        if "NAME" in one
        and db.connections[alias].vendor == "sqlite"
        and is_uploaded(Path(one["NAME"]), module=module)
    ]


def _merged(*layers: Mapping[str, Any]) -> dict[str, Any]:
    """Later options replace earlier ones, except that their variables add up."""
    options = {name: one for layer in layers for name, one in layer.items() if name not in _GROUPS}
    if reserved := sorted(options.keys() & _RESERVED):
        raise InvalidTaskBackend(f"Django's tasks cannot have the option {reserved[0]!r}")
    env = {name: one for layer in layers for name, one in layer.get("env", {}).items()}
    return {**options, "env": env}


def _problems_of(*layers: Mapping[str, Any]) -> Iterator[str]:
    """Report every refused name. Values depend on each other, so they are checked together."""
    allowed = {*sdk.TaskOptions.__annotations__, *_GROUPS} - _RESERVED
    refused = [[{name: layer[name]}] for layer in layers for name in layer if name not in allowed]
    rest = [{name: layer[name] for name in layer if name in allowed} for layer in layers]
    for options in (*refused, rest):
        try:
            sdk.task(run_enqueued, **_merged(*options))
        except (InvalidTaskBackend, UserError, TypeError) as error:
            yield re.sub(rf"(job )?'?{run_enqueued.__name__}'?[:.] ?", "", str(error))


def _with_key(limit: Any, name: str) -> Any:
    """The default key of a limit is the function's name, which all of Django's tasks share."""
    if isinstance(limit, list | tuple):
        return [_with_key(one, name) for one in limit]
    if isinstance(limit, int):
        return {"key": name, "limit": limit}
    return {"key": name, **limit} if isinstance(limit, Mapping) else limit


# --- requests and results -------------------------------------------------------------------------


def _request_for(task: base.Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
    request = {
        "task": task.module_path,
        "args": normalize_json(args),
        "kwargs": normalize_json(kwargs),
        "backend": task.backend,
        "priority": task.priority,
        "queue_name": task.queue_name,
        "run_after": task.run_after and task.run_after.isoformat(),
        "enqueued_ms": time.time_ns() // 1_000_000,
    }
    return json.dumps(request | ({"chain": chain} if (chain := _chain.get()) else {}))


def _find(path: str) -> base.Task:
    try:
        found = None if path.startswith("__main__.") else import_string(path)
    except ImportError as error:
        raise InvalidTask(f"cannot import the task {path}: {error}") from error
    if not isinstance(found, base.Task):
        raise InvalidTask(f"workers find no task at {path}; define it with @task in a module")
    return found


def _task_of(request: Mapping[str, Any]) -> base.Task:
    return _find(request["task"]).using(
        backend=request["backend"],
        priority=request["priority"],
        queue_name=request["queue_name"],
        run_after=request["run_after"] and datetime.fromisoformat(request["run_after"]),
    )


def _time(ms: int) -> datetime | None:
    return datetime.fromtimestamp(ms / 1000, UTC if settings.USE_TZ else None) if ms else None


def _ready(result_id: str, request: Mapping[str, Any], task: base.Task) -> TaskResult:
    return TaskResult(
        task=task,
        id=result_id,
        status=TaskResultStatus.READY,
        enqueued_at=_time(request["enqueued_ms"]),
        started_at=None,
        finished_at=None,
        last_attempted_at=None,
        args=request["args"],
        kwargs=request["kwargs"],
        backend=task.backend,
        errors=[],
        worker_ids=[],
    )


def _update(result: TaskResult, **fields: Any) -> None:
    """A result is frozen for applications. Django's own back ends change it in this way."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)


def _add_attempts(result: TaskResult, job: JobView) -> None:
    """The cluster keeps the last few attempts of a job, and only a summary of their errors."""
    starts = [one.assigned_ms for one in job.history] + [job.started_ms] * bool(job.live)
    workers = [one.worker for one in job.history] + [job.worker] * bool(job.live)
    failed = [one for one in job.history if one.exit_code or one.cause]
    _update(
        result,
        status=_STATUSES.get(job.state, TaskResultStatus.FAILED),
        started_at=_time(min(starts, default=0)),
        last_attempted_at=_time(max(starts, default=0)),
        worker_ids=[""] * (job.attempts - len(workers)) + workers,
        errors=[
            _summary(one.detail or one.cause or f"exit code {one.exit_code}") for one in failed
        ],
    )


def _summary(reason: str) -> TaskError:
    return TaskError(exception_class_path="titan.sdk.CallFailed", traceback=reason)


def _result_of(call: StoredCall) -> TaskResult:
    request, job = json.loads(call.argument), call.job
    module = request["task"].rpartition(".")[0]
    if not (call.is_own or module in sys.modules):  # Importing it would run code of their choice.
        raise InvalidTask(f"another user has enqueued or changed it, so import {module} first")
    result = _ready(job.run, request, _task_of(request))
    _add_attempts(result, job)
    if result.is_finished:
        _update(result, finished_at=_time(job.ended_ms), _return_value=call.result)
    if result.status == TaskResultStatus.FAILED and call.raised is not None:
        path = ".".join(call.raised.classes[0])
        result.errors[-1:] = [TaskError(exception_class_path=path, traceback=call.raised.traceback)]
    elif result.status == TaskResultStatus.FAILED and not result.errors:
        result.errors.append(_summary(job.reason or job.state))
    return result


@contextlib.contextmanager
def _or_missing(result_id: str) -> Iterator[None]:
    try:
        yield
    except (UserError, InvalidTask) as error:
        raise TaskResultDoesNotExist(f"{result_id}: {error}") from error


# --- on a worker ----------------------------------------------------------------------------------


def run_enqueued(text: str) -> Any:
    """Runs one attempt of a task on a worker, where Django is set up already."""
    request, attempt = json.loads(text), sdk.current()
    result = _ready(attempt.run, request, _task_of(request))
    if attempt.number > 1:
        _add_attempts(result, attempt.client.jobs.get(attempt.run, attempt.job))
    else:
        _add_first_attempt(result)
    db.reset_queries()
    db.close_old_connections()
    chain = _chain.set(tuple(dict.fromkeys((*request.get("chain", ()), request["task"]))))
    try:
        with _guarding_database():
            return _call(result)
    finally:
        _chain.reset(chain)
        db.close_old_connections()


def _run_in_test(result_id: str, text: str) -> Any:
    """Run a task for `titan.testing`. The database connections are the test's, so they stay as they are."""
    request = json.loads(text)
    result = _ready(result_id, request, _task_of(request))
    _add_first_attempt(result)
    return _call(result)


def _add_first_attempt(result: TaskResult) -> None:
    now = timezone.now()
    _update(result, status=TaskResultStatus.RUNNING, started_at=now, last_attempted_at=now)
    result.worker_ids.append(os.environ.get("TITAN_WORKER_ID", ""))


def _call(result: TaskResult) -> Any:
    """An error of a signal's receiver is logged, and does not change the task's outcome."""
    task, sender = result.task, type(result.task.get_backend())
    context = [TaskContext(task_result=result)] if task.takes_context else []

    def finish(status: TaskResultStatus, value: Any = None) -> None:
        _update(result, status=status, finished_at=timezone.now(), _return_value=value)
        signals.task_finished.send_robust(sender, task_result=result)

    signals.task_started.send_robust(sender, task_result=result)
    try:
        returned = task.call(*context, *result.args, **result.kwargs)
        value = json.loads(json.dumps(normalize_json(returned)))
    except BaseException as error:
        path = f"{type(error).__module__}.{type(error).__qualname__}"
        result.errors.append(TaskError(exception_class_path=path, traceback=traceback.format_exc()))
        finish(TaskResultStatus.FAILED)
        raise
    finish(TaskResultStatus.SUCCESSFUL, value)
    return value


def _guarding_database() -> Any:
    """A new Django project has its SQLite file inside the project, of which a worker has only a copy."""
    connection, folder = db.connection, os.environ.get("TITAN_CALL_FOLDER")
    if not folder or connection.vendor != "sqlite" or connection.is_in_memory_db():
        return contextlib.nullcontext()
    file = Path(connection.settings_dict["NAME"]).resolve()
    is_uri = str(connection.settings_dict["NAME"]).startswith("file:")
    if is_uri or not file.is_relative_to(Path(folder).resolve()):
        return contextlib.nullcontext()

    def refuse(*_: object) -> None:
        raise InvalidTaskBackend(
            f"the database {file.name} is in the worker's copy of the project, so changes to it would "
            "be lost; give it a path outside the project"
        )

    return connection.execute_wrapper(refuse)
