"""The public names and signatures. Changing one here is a decision about everybody's scripts."""

from __future__ import annotations

import inspect

import pytest

import titan.sdk
from titan.sdk import (
    AsyncClient,
    AsyncRunHandle,
    AsyncTaskContext,
    RunHandle,
    TaskContext,
    TitanClient,
    TitanJob,
)
from titan.sdk.locks import AsyncLock
from titan.sdk.sync_client import Lock
from tools import generate_sync

NAMES = [
    "ANY",
    "Approval",
    "AsyncClient",
    "AsyncRunHandle",
    "AsyncTaskContext",
    "CallFailed",
    "CallHandle",
    "Node",
    "OpenRun",
    "Pipeline",
    "RunEdits",
    "RunHandle",
    "Task",
    "TaskContext",
    "TaskFuture",
    "TitanClient",
    "TitanJob",
    "ValueRef",
    "current",
    "pipeline",
    "step",
    "task",
    "use_edition",
]
JOB_V1 = (
    "job_id=None, filename=None, job_type=None, args=None, parents=None, port=0, "
    "is_archive=False, priority=1, delay=0, affinity=False, requirement=None, "
    "hitl_message=None, max_wait_seconds=None"
)
JOB_NEW = (
    "id=None, file=None, type=None, depends_on=None, worker_tags=None, trigger_rule=None, "
    "approval_message=None, approval_timeout=None, retry_backoff=None, retry_backoff_cap=None, "
    "command=None, script_content=None, env=None, trigger=None, when=None, resources=None, "
    "retries=3, retry_backoff_ms=None, retry_backoff_cap_ms=None, no_retry_exit_codes=(), "
    "timeout=86400, queue_timeout=None, stop_timeout=0, health=None, restart=None, secrets=(), "
    "artifacts=None, foreach=None, isolation=None, image=None, bundle=None, network=None, "
    "limits=None, python=None, requirements=None, approvers=None, form=None, "
    "pipeline=None, version=0, parameters=None, shell='bash', on_oom=None, preemptible=False, cache=0, "
    "concurrency=None, rate=None, lost_after=None, nodes=1, transient=False, environment=None, "
    "setup=None, replicas=None, drain=None, lifetime=None, watch=None, volumes=None, uses=None, "
    "description=None, update=None, stop_signal=None, stop_scope=None, allow_failure=None, "
    "fail_fast=False, publish=None"
)
CLIENT = {
    "future": "call_id, /",
    "put": "value, *, serializer=''",
    "wait_job": "job_id, run=None, timeout=None",
    "__init__": "masters=None, *, deadline=None, who=None, namespace=None, deadline_s=None",
    "close": "",
    "trust": "",
    "list_namespaces": "",
    "remove_namespace": "name",
    "list_authorities": "",
    "get_fleet": "run_id=None",
    "rotate_authority": "*, keep_s=86400, drop_old=False",
    "create_join_token": "role, *, uses=1, valid_s=86400, namespaces=(), require_isolation=False, "
    "about=''",
    "list_secrets": "",
    "set_secret": "name, value, *, pipelines=None",
    "delete_secret": "name",
    "rotate_secrets": "",
    "set_triggers": "pipeline, triggers",
    "list_triggers": "pipeline=''",
    "get_trigger": "name",
    "test_trigger": "name, event, *, kind=''",
    "pause_trigger": "name, *, reason=''",
    "resume_trigger": "name, *, reason=''",
    "delete_trigger": "name",
    "list_channels": "",
    "set_channel": "name, address='', *, on=None, quiet=None, digest=None, timezone=None, urgent=None",
    "delete_channel": "name",
    "test_channel": "name, *, timeout_s=30.0",
    "list_notices": "channel='', *, limit=100",
    "list_backup_plans": "",
    "plan_backups": "to, *, every_s=0, cron='', timezone='', keep=0, options=None, adopt=False",
    "drop_backups": "to",
    "pause": "run=None, *, pipeline='', everything=False, reason=''",
    "resume": "run=None, *, pipeline='', everything=False, reason=''",
    "storage_usage": "",
    "set_storage_budget": "name='*', *, memory=None, disk=None",
    "storage_locations": "",
    "use_storage": "location, *, endpoint='', region='', access_key='', secret='', ca='', min_size=0, "
    "migrate=False, adopt=False",
    "list_pipeline_retention": "",
    "set_pipeline_retention": "name, *, runs=None, keep_s=None, size=None, completed_s=None",
    "prune_runs": "*, older_than_s",
    "set_team": "name, *, share=None, quota=None",
    "remove_team": "name",
    "list_teams": "",
    "list_limits": "",
    "list_deadlocks": "",
    "get_attention": "namespaces=()",
    "why_run": "run",
    "usage": "*, since=None, until=None, by=('namespace', 'user', 'pipeline'), namespaces=()",
    "list_volumes": "",
    "snapshot_volume": "name, *, stop=False, timeout=None",
    "restore_volume": "name, *, snapshot=0, stop=False, allow_two_writers=False",
    "delete_volume": "name, *, allow_two_writers=False",
    "list_pauses": "",
    "add_note": "run, text",
    "list_notes": "run",
    "remove_note": "run, number",
    "create_access_token": "owner, *, role='', valid_s=7776000, about='', may=(), namespaces=()",
    "revoke_token": "token_id",
    "who_am_i": "",
    "end_sessions": "name",
    "sign_in": "",
    "set_sign_in": "issuer, client_id, *, client_secret=None, name_claim='email', scopes=(), grants=()",
    "remove_sign_in": "",
    "set_user": "name, *, role=None, password=None, groups=None, may=None, sso=None, namespaces=None",
    "remove_user": "name, *, to='', pause=False, keep_tokens=()",
    "hand_over": "name, *, to='', pause=False",
    "invite_user": "name, *, role=None, namespaces=None, valid_s=604800",
    "list_owned": "name",
    "revoke_logins": "name",
    "check_keyring": "",
    "set_recovery_key": "public_key",
    "bar": "holder, *, lift=False",
    "submit_dag": "name, jobs, agent_run_id=None, *, parameters=None, budget=None, labels=None, "
    "notify=None, description='', project=None, "
    "concurrency=None, no_cache=False, idempotency_key=None, date=None",
    "submit": "task, /, *args, **kwargs",
    "map": "task, *iterables, timeout=None, return_exceptions=False, progress=True, idempotency_key=None",
    "as_completed": "calls, timeout=None",
    "stream": "run, node, timeout=None",
    "submit_pipeline": "graph, *, labels=None, budget=None, no_cache=False, "
    "idempotency_key=None, date=None",
    "get_result": "run, job, timeout=None",
    "get_results": "run, nodes, timeout=None, *, skip_transient=False",
    "submit_each": "job, items, *, labels=None, project=None, date=None",
    "submit_job": "job, *, labels=None, idempotency_key=None, date=None",
    "submit_yaml": "path, agent_run_id=None, wait=False, poll_interval=2, timeout=300, *, parameters=None, "
    "budget=None, labels=None, no_cache=False, idempotency_key=None, date=None",
    "deploy_script": "path, args=None",
    "add_jobs": "run, jobs",
    "get_run": "run",
    "list_runs": "limit=100, *, name='', state='', agent_run_id='', labels=(), parameters=(), "
    "origin='', owner='', version=0, since=None, until=None, dates=None",
    "watch_run": "run, *, jobs=True",
    "wait": "run, timeout=None",
    "get_job": "job_id, run=None",
    "get_job_status": "job_id, run=None",
    "list_jobs": "run, *, state=''",
    "fetch_logs": "job_id, run=None, *, attempt=None, rank=0, grep=None, since=None, until=None, tail=None",
    "log_bytes": "job_id, run=None, *, attempt=None, rank=0, follow=False, grep=None, "
    "since=None, until=None, tail=None",
    "log_streams": "job_id, run=None, *, follow=False",
    "search_logs": "target, text='', *, since=None, until=None",
    "follow_logs": "job_id, run=None, *, rank=0, tail=None",
    "get_output": "job_id, run=None",
    "approve": "gate, run=None, *, comment='', answers=None, by=None, role='', seen=None",
    "reject": "gate, run=None, *, comment='', by=None, role=''",
    "pending_gates": "run=None",
    "get_gate": "gate, run=None",
    "save_dag": "name, jobs, *, parameters=None, budget=None, labels=None, notify=None, "
    "description='', source=None, concurrency=None, base_version=None",
    "submit_saved_dag": "name, version=None, parameters=None, wait=False, timeout=300, *, "
    "agent_run_id=None, budget=None, labels=None, no_cache=False, idempotency_key=None, date=None",
    "list_saved_dags": "",
    "get_saved_dag": "name, version=None",
    "delete_saved_dag": "name, version=None",
    "set_schedule": "name, cron=None, *, pipeline=None, version=None, parameters=None, **more",
    "list_schedules": "",
    "get_schedule": "name",
    "pause_schedule": "name, *, reason=''",
    "resume_schedule": "name, *, reason=''",
    "run_schedule": "name, *, date=None",
    "backfill_schedule": "name, start, end",
    "delete_schedule": "name",
    "cancel": "target, run=None, *, reason='', clean_up=False",
    "retry": "job_id, run=None, *, reason=''",
    "list_services": "name='', run=None, *, unconfirmed=False",
    "get_service": "name",
    "stop_service": "job_id, run=None",
    "deploy_services": "path, timeout=60.0, *, parameters=None, only=(), force=False, prune=False",
    "plan_services": "path, *, parameters=None, only=(), force=False, prune=False",
    "stop_services": "path",
    "service_status": "name",
    "service_history": "name",
    "scale_service": "name, replicas",
    "restart_service": "name, timeout=60.0",
    "rollback_service": "name, revision=None, timeout=60.0",
    "store_put": "key, value, *, ttl_s=None, if_lock=None",
    "store_get": "key",
    "store_delete": "key, *, if_lock=None",
    "store_cas": "key, expected, value, *, ttl_s=None, if_lock=None",
    "store_incr": "key, by=1, *, if_lock=None",
    "store_sadd": "key, member, *, if_lock=None",
    "store_srem": "key, member, *, if_lock=None",
    "store_smembers": "key",
    "store_list": "prefix='', *, after='', limit=None",
    "watch": "prefix=''",
    "wait_for": "key, expected=ANY, timeout=None",
    "lock": "name, *, ttl_s=30.0, timeout=None, slots=1, data=''",
    "list_locks": "prefix=''",
    "signal": "run, name, payload=None, *, job=None",
    "upload_file": "path",
    "upload_project_folder": "folder, name=''",
    "publish_artifact": "key, file",
    "get_artifact": "key, save_path=None",
    "fetch_artifact": "name, save_path=None, run=None",
    "delete_artifact": "key",
    "list_artifacts": "prefix=''",
    "publish_checkpoint": "folder",
    "job_artifacts": "job, run=None",
    "job_steps": "job_id, run=None",
    "run_artifacts": "run",
    "download_artifacts": "run, job=None, pattern='**', to='.', *, together=False",
    "list_workers": "",
    "set_worker_mode": "worker, mode, *, timeout_s=None, reason=''",
    "list_environments": "*, worker='', limit=None",
    "remove_environments": "ids, *, worker=''",
    "list_pools": "",
    "set_pool": "name, *, provider='local', capabilities=(), slots=1, resources=None, min=0, max=1, "
    "idle_s=300, cooldown_s=5, register_s=60, url='', secret='', permanent=False, secret_name='', "
    "options=None, namespaces=(), require_isolation=False, time_limit_s=0",
    "remove_pool": "name",
    "launch_workers": "pool, count=1",
    "get_retention": "",
    "set_retention": "*, runs=None, jobs=None, keep_s=None, files_s=None, size=None, "
    "history_s=None, reset=False",
    "why": "job, run_id=None",
    "set_budget": "budget=None, *, agent_run_id=None, jobs=None, depth=None, wall_s=None, cpu_s=None, "
    "units=None, on_limit=None",
    "get_budget": "budget",
    "list_budgets": "",
    "agent_runs": "limit=100",
    "agent_run": "agent_run_id",
    "cluster_info": "",
    "mutate": "run, edits, *, if_revision=0, note=''",
    "add_yaml": "run, path, *, if_revision=0, note=''",
    "changing": "run, *, if_revision=0, note=''",
    "set_job": "run, job, *, if_revision=0, reason='', **fields",
    "set_priority": "run, job, priority",
    "set_requirement": "run, job, requirement",
    "set_resources": "run, job, resources",
    "set_parents": "run, job, parents",
    "skip": "run, job, *, if_revision=0, note=''",
    "reroute": "run, job, requirement=None, *, affinity=None, restart=False, if_revision=0, "
    "reason=''",
    "exec": "job_id, command, run=None, *, stdin=b'', env=None, timeout=None, rank=0, reconstruct=False",
    "submit_only": "path, jobs, *, inputs_from=None, parameters=None, labels=None",
    "rerun": "run, *, from_='', code=None, reason=''",
    "rerun_from": "run, job, *, code=None, reason=''",
    "undo": "run, revision=0",
    "graph": "run, at=0",
    "revisions": "run",
    "audit": "limit=100, *, who='', about='', kind='', action='', since=None, until=None, "
    "since_ms=0, until_ms=0",
    "dead_letters": "limit=100, *, run='', name='', since_ms=0, until_ms=0, reason='', text=''",
    "replay": "job_id, run=None",
    "replay_all": "*, run='', name='', since_ms=0, until_ms=0, reason='', text='', dry_run=False",
}
HANDLE = {
    "wait": "timeout=None",
    "status": "",
    "jobs": "",
    "logs": "job=None",
    "artifacts": "job=None",
    "cancel": "",
    "add": "jobs",
    "mutate": "*, if_revision=0, reason='', note=''",
    "watch": "",
    "signal": "name, payload=None, *, job=None",
    "approve": "gate, **how",
    "reject": "gate, **how",
    "pending_gates": "",
    "get_output": "job",
    "result": "node, timeout=None",
    "results": "timeout=None",
}
TASK = {
    "add_message": "role, content, *, name='', arguments=None",
    "request_approval": "action, arguments=None, *, approvers=1, form=None, timeout='2d', "
    "suspend_after=1",
    "sleep": "seconds",
    "suspend_after": "seconds",
    "step": "name, work, /, *args, **kwargs",
    "checkpoint": "",
    "publish_artifact": "key, file",
    "set_output": "value",
    "progress": "fraction, note=''",
    "submit": "jobs, *, detached=False",
    "spend": "unit, amount",
    "submit_saved_dag": "name, **how",
    "commit": "*, if_lock=None",
    "wait_signal": "name, timeout=None, *, ack=True",
    "ack": "signal",
}


def signature(function: object) -> str:
    """Names and defaults alone: types may become more precise."""
    found = inspect.signature(function)  # type: ignore[arg-type]
    bare = [
        parameter.replace(annotation=inspect.Parameter.empty)
        for name, parameter in found.parameters.items()
        if name != "self"
    ]
    plain = found.replace(parameters=bare, return_annotation=inspect.Signature.empty)
    return str(plain).removeprefix("(").removesuffix(")")


def public(kind: type) -> set[str]:
    found = {name for name, _ in inspect.getmembers(kind, callable) if not name.startswith("_")}
    return found | {"__init__"}


def test_the_sync_client_is_what_the_asyncio_one_makes_of_it() -> None:
    is_current = generate_sync.TARGET.read_text() == generate_sync.generate()
    assert is_current, f"the sync client is out of date; run: {generate_sync.COMMAND}"


def test_the_module_exports_these_names() -> None:
    assert sorted(titan.sdk.__all__) == NAMES
    for name in NAMES:
        assert getattr(titan.sdk, name)
    with pytest.raises(AttributeError):
        _ = titan.sdk.Nonsense


def test_the_job_keeps_v1s_positions() -> None:
    assert signature(TitanJob.__init__) == f"{JOB_V1}, *, {JOB_NEW}"


@pytest.mark.parametrize("kind", [TitanClient, AsyncClient])
def test_both_clients_have_the_same_methods(kind: type) -> None:
    assert {name: signature(getattr(kind, name)) for name in public(kind)} == CLIENT


@pytest.mark.parametrize("kind", [RunHandle, AsyncRunHandle])
def test_both_handles_have_the_same_methods(kind: type) -> None:
    names = public(kind) - {"__init__"} - public(str)  # it is the text of its run id
    assert {name: signature(getattr(kind, name)) for name in names} == HANDLE


@pytest.mark.parametrize("kind", [TaskContext, AsyncTaskContext])
def test_both_task_contexts_have_the_same_methods(kind: type) -> None:
    names = public(kind) - {"__init__", "client", "send"}
    assert {name: signature(getattr(kind, name)) for name in names} == TASK


def test_both_locks_have_the_same_methods() -> None:
    for kind in (Lock, AsyncLock):
        names = public(kind) - {"__init__"}
        assert {name: signature(getattr(kind, name)) for name in names} == {
            "acquire": "*, wait=True, timeout=None",
            "renew": "",
            "release": "",
        }
