"""The client's nouns: which flat method each verb is, and the source of their asyncio classes.

An operation is defined once, as a flat method. Its verb has the same signature and docstring, with
canonical argument names. `generate_sync.py` writes the files.
"""

from __future__ import annotations

import ast
import inspect
import re
from typing import Final

from titan.sdk.async_client import AsyncClient
from titan.sdk.listing import LISTS

# By noun: `verb=flat_method`. A verb that is the name of its method stands alone.
_TABLE: Final = {
    "runs": "list=list_runs get=get_run submit=submit_dag submit_job submit_yaml submit_each "
    "submit_only wait watch=watch_run why=why_run cancel=_cancel_run pause resume pauses=list_pauses "
    "deadlocks=list_deadlocks rerun=_rerun_jobs repair=_repair "
    "signal graph revisions undo mutate changing add_yaml results=get_results "
    "artifacts=run_artifacts search_logs",
    "jobs": "list=_list_jobs get=get_job set=set_job add=_add_to_run wait=wait_job logs=fetch_logs "
    "follow_logs log_bytes output=get_output result=get_result why cancel=_cancel_job retry "
    "rerun=_rerun_job skip reroute exec steps=job_steps artifacts=job_artifacts",
    "gates": "list=pending_gates get=get_gate approve reject",
    "tasks": "list=_list_tasks get=_get_task pause=_pause_task resume=_resume_task",
    "notes": "list=list_notes create=add_note delete=remove_note",
    "dlq": "list=dead_letters get=get_job replay replay_all",
    "pipelines": "list=list_saved_dags get=get_saved_dag delete=_delete_pipeline "
    "run=submit_saved_dag set=save_dag save=_save_file "
    "pause=_pause_pipeline resume=_resume_pipeline",
    "schedules": "list=list_schedules get=get_schedule set=set_schedule delete=delete_schedule "
    "pause=pause_schedule resume=resume_schedule run=run_schedule backfill=_backfill "
    "explain=_explain",
    "triggers": "list=list_triggers get=get_trigger set=set_triggers delete=delete_trigger "
    "pause=pause_trigger resume=resume_trigger test=test_trigger",
    "services": "list=list_services get=get_service status=service_status deploy=deploy_services "
    "plan=plan_services scale=scale_service restart=restart_service rollback=rollback_service "
    "history=_service_history stop=_stop_service stop_all=stop_services",
    "agents": "list=agent_runs get=agent_run",
    "budgets": "list=list_budgets get=get_budget set=set_budget",
    "channels": "list=list_channels set=_set_channel delete=delete_channel test=test_channel "
    "messages=list_notices",
    "secrets": "list=list_secrets set=_set_secret delete=delete_secret rotate=rotate_secrets",
    "artifacts": "list=list_artifacts get=_get_file delete=delete_artifact "
    "publish=publish_artifact upload=_upload_path upload_folder=upload_project_folder "
    "download=_download_keeping",
    "store": "list=store_list get=store_get set=store_put delete=store_delete watch wait=wait_for "
    "cas=store_cas incr=store_incr sadd=store_sadd srem=store_srem smembers=store_smembers",
    "locks": "list=list_locks hold=lock",
    "volumes": "list=list_volumes delete=delete_volume snapshot=snapshot_volume "
    "snapshots=_volume_snapshots restore=restore_volume schedule=_schedule_snapshots "
    "unschedule=_unschedule_snapshots folders=_volume_folders adopt=_adopt_folder "
    "delete_folder=_delete_folder",
    "workers": "list=list_workers launch=launch_workers cordon=_cordon uncordon=_uncordon "
    "drain=_drain shutdown=_shutdown bar=_bar_worker unbar=_unbar_worker "
    "confirm_off=_confirm_off",
    "pools": "list=list_pools set=set_pool delete=remove_pool",
    "environments": "list=list_environments delete=_delete_environments",
    "namespaces": "list=list_namespaces set=_set_namespace delete=remove_namespace reset=remove_team "
    "usage=list_teams limits=list_limits set_retention=_set_namespace_retention",
    "users": "list=_list_users set=set_user delete=_delete_user invite=invite_user "
    "revoke=revoke_logins logout=_log_out owned=_owned hand_over=_hand_over",
    "tokens": "list=_list_tokens create=_create_token delete=_delete_token",
    "cluster": "status=cluster_info add=_add_master remove=_remove_master transfer=_transfer",
    "cluster.backups": "get=list_backup_plans set=plan_backups disable=drop_backups",
    "cluster.ca": "get=list_authorities rotate=rotate_authority",
    "cluster.recovery_key": "get=check_keyring create=_create_recovery_key "
    "delete=_delete_recovery_key",
    "cluster.retention": "get=_get_retention set=_set_retention",
    "cluster.sso": "get=sign_in set=set_sign_in delete=remove_sign_in",
    "cluster.storage": "get=storage_usage set=_set_storage_budget locations=storage_locations "
    "use=use_storage prune=prune_runs",
}
NOUNS: Final = {
    noun: {one.partition("=")[0]: one.rpartition("=")[2] for one in verbs.split()}
    for noun, verbs in _TABLE.items()
}
for _path, _rows in LISTS.items():
    if _rows.names:  # `get` picks from the list
        NOUNS[_path.split()[0]]["get"] = NOUNS[_path.split()[0]]["list"]
_NAMES: Final = {  # where dropping the unit does not give the canonical name
    "valid_s": "ttl",
    "wall_s": "wall_time",
    "cpu_s": "cpu_time",
    "job_id": "job",
    "run_id": "run",
    "capabilities": "tags",
    "requirement": "worker_tags",
    "everything": "all",
    "note": "reason",
    "save_path": "to",
    "quiet": "quiet_hours",
    "idle_s": "idle_timeout",
    "register_s": "register_timeout",
    "files_s": "files_for",
    "groups": "approver_roles",
    "about": "description",
}
_OWN_NAMES: Final[dict[str, dict[str, str]]] = {  # by flat method
    "list_runs": {"name": "pipeline"},
    "_get_file": {"save_path": "output", "name": "key"},
    "cancel": {"target": "job"},
    "list_notices": {"channel": "name"},
    "graph": {"at": "revision"},
    **dict.fromkeys(("approve", "reject"), {"role": "approver_role"}),  # noqa: RUF024
    **dict.fromkeys(("dead_letters", "replay_all"), {"name": "pipeline", "reason": "error"}),  # noqa: RUF024
    "test_trigger": {"kind": "event_type"},
    "set_pool": {"secret": "secret_value", "namespaces": "worker_namespaces"},
    **dict.fromkeys(("_delete_user", "_hand_over"), {"to": "new_owner"}),  # noqa: RUF024
    **dict.fromkeys(  # noqa: RUF024
        ("set_user", "invite_user", "_create_token"),
        {"namespaces": "in_namespaces"},
    ),
    "rotate_authority": {"keep_s": "keep_old_for"},
    "_set_namespace_retention": {"keep_s": "for_", "history_s": "records_for"},
    "_set_retention": {
        "completed_s": "completed_for",
        "keep_s": "for_",
        "history_s": "records_for",
    },
    "use_storage": {"secret": "secret_name"},
}
_SET_RETURNS: Final = {  # `set` reads back what it has written
    "schedules": "ScheduleView",
    "channels": "ChannelView",
    "secrets": "SecretView",
    "pools": "PoolView",
    "namespaces": "NamespaceView | None",
    "users": "UserView",
}
_IGNORED: Final = "poll_interval"  # only released programs pass it
_PATHS: Final = {
    flat: f"{noun}.{verb}"
    for noun in reversed(NOUNS)
    for verb, flat in reversed(NOUNS[noun].items())
} | {
    "create_access_token": "tokens.create",
    "get_artifact": "artifacts.get",
    "fetch_artifact": "artifacts.get",
    "download_artifacts": "artifacts.download",
    "set_storage_budget": "cluster.storage.set",
    "cancel": "jobs.cancel",
    "end_sessions": "users.logout",
    "hand_over": "users.hand_over",
    "list_owned": "users.owned",
    "remove_environments": "environments.delete",
    "service_history": "services.history",
    "remove_user": "users.delete",
    "delete_saved_dag": "pipelines.delete",
    "rerun_from": "jobs.rerun",
    "set_secret": "secrets.set",
    "stop_service": "services.stop",
    "set_team": "namespaces.set",
    "upload_file": "artifacts.upload",
}
# Which run a pipeline's name stands for, by verb, as in the commands; the newest for all others.
_PICKS: Final = {
    verb: pick
    for pick, verbs in {
        "ACTIVE": "cancel pause resume signal mutate changing add add_yaml set skip reroute approve "
        "reject stop",
        "ONLY": "rerun retry replay replay_all undo create delete",
    }.items()
    for verb in verbs.split()
}
_FILTERS: Final = {
    "search": "str = ''",
    "limit": "int | None = None",
    "since": "Moment | None = None",
    "until": "Moment | None = None",
    "state": "str = ''",
    "pipeline": "str = ''",
    "tags": "Iterable[str] = ()",
}


def class_name(noun: str) -> str:
    """The name of a noun's class for code without asyncio."""
    return re.sub("[._]", "", noun.title())


def canonical(name: str, flat: str) -> str:
    """The canonical name of a flat method's argument."""
    return (_NAMES | _OWN_NAMES.get(flat, {})).get(name) or re.sub(r"_m?s$", "", name)


def verb_of(noun: str, verb: str) -> tuple[ast.FunctionDef | ast.AsyncFunctionDef, str]:
    """The method of a verb, and the module whose names it uses."""
    flat = NOUNS[noun][verb]
    method = inspect.unwrap(getattr(AsyncClient, flat))
    function = ast.parse(f"if 1:\n{inspect.getsource(method)}").body[0].body[0]  # type: ignore[attr-defined]
    assert isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
    returns = ast.unparse(function.returns or ast.Constant(None))
    if verb == "get" and flat == NOUNS[noun].get("list"):
        return _get_from_list(noun, flat, row=returns[len("list[") : -1]), method.__module__
    parameters, passed = function.args, {}
    for at, one in enumerate(parameters.args):
        if one.arg == _IGNORED:
            del parameters.defaults[at - len(parameters.args)], parameters.args[at]
    for one in (*parameters.args[1:], *parameters.kwonlyargs):
        older = one.arg
        passed[older] = _renamed(one, parameters, flat)
    doc = _docstring(ast.get_docstring(function) or "", set(passed), flat)
    if "\n" in doc:
        doc += "\n"  # The closing quotes get their own line.
    is_awaited = inspect.iscoroutinefunction(method)
    filters = _add_filters(f"{noun} {verb}", parameters, passed)
    lines = _resolving(noun, verb, parameters, is_awaited=is_awaited)
    if any("job_and_run(target" in line for line in lines):
        doc = f"{doc.rstrip()}\n\n`target` is the run if a job follows, and otherwise the job.\n"
    given = [f"{name}={value}" for name, value in passed.items()]
    given += [f"**{parameters.kwarg.arg}"] if parameters.kwarg else []
    call = f"{'await ' * is_awaited}self._client.{flat}({', '.join(given)})"
    if filters:
        call = f"selected('{noun} {verb}', {call}, {', '.join(f'{one}={one}' for one in filters)})"
    if not is_awaited and "run" in passed.values():
        later = "_entering_named" if function.decorator_list else "_iterating_named"
        call = f"self._client.{later}(run, {_pick(verb)}, lambda run: {call})"
    if function.decorator_list:
        returns = returns.replace("AsyncIterator", "AbstractAsyncContextManager")
    if verb == "set" and noun in _SET_RETURNS:
        returns, lister = _SET_RETURNS[noun], NOUNS[noun]["get"]
        doc = re.sub(r" Returns [^.]*\.", "", doc, count=1).rstrip()
        doc += f"\n\nReturns the resulting state, as `{noun}.get` does.\n"
        lines.append(call)
        call = f"await self._client.{lister}(name=name)"
        if lister == NOUNS[noun]["list"]:
            call = f"one_named('{noun} list', await self._client.{lister}(), name)"
        if returns.endswith("None"):
            doc += "It is None if you have no permissions in it.\n"
            call = f"{{one.name: one for one in await self._client.{lister}()}}.get(name)"
    lines = ["''", *lines, f"{'return ' * (returns != 'None')}{call}"]
    head = f"{'async ' * is_awaited}def {verb}({ast.unparse(parameters)}) -> {returns}:"
    made = ast.parse(
        re.sub(r"\b(list|set)\[", r"builtins.\1[", "\n    ".join([head, *lines]))
    ).body[0]
    assert isinstance(made, ast.FunctionDef | ast.AsyncFunctionDef)
    made.body[0] = ast.Expr(ast.Constant(doc))
    return made, method.__module__


def _get_from_list(noun: str, flat: str, *, row: str) -> ast.AsyncFunctionDef:
    by = "ID or name" if "id" in LISTS[f"{noun} list"].names else "name"
    name = {"workers": "worker", "tokens": "token"}.get(
        noun, "name"
    )  # as their other verbs have it
    made = ast.parse(
        f"async def get(self, {name}: str) -> {row}:\n"
        f"    'Returns one of `list`, given its {by}. Raises `NotFound`.'\n"
        f"    return one_named('{noun} list', await self._client.{flat}(), {name})"
    ).body[0]
    assert isinstance(made, ast.AsyncFunctionDef)
    return made


def _resolving(noun: str, verb: str, parameters: ast.arguments, *, is_awaited: bool) -> list[str]:
    """The statements that let a verb take runs, jobs and times as its command does."""
    named = {one.arg: one for one in (*parameters.args, *parameters.kwonlyargs)}
    lines = []
    if times := [name for name, one in named.items() if "Moment" in ast.unparse(one)]:
        lines.append(f"check_moments({', '.join(f'{one}={one}' for one in times)})")
    job = next((name for name in ("job", "gate") if name in named), "")
    if job and "run" in named and noun in ("jobs", "gates", "dlq"):
        lines.append(f"{job}, run = job_and_run({_run_then_job(job, parameters)})")
    run = "budget" if noun == "budgets" else "run"
    if is_awaited and run in named:
        is_filter = noun == "dlq" and not job
        lookup = "_run_that_exists" if is_filter else "_run_named"
        lines.append(f"{run} = await self._client.{lookup}({run}, {_pick(verb)})")
        if verb in ("approve", "reject"):
            lines.append("await self._client._refuse_repeated(gate, run)")
    return lines


def _pick(verb: str) -> str:
    return f"Pick.{_PICKS.get(verb, 'NEWEST')}"


def _run_then_job(job: str, parameters: ast.arguments) -> str:
    """Makes `JOB, RUN` the command's `[RUN] JOB --run RUN`. Returns the arguments of `job_and_run`."""
    first = [one.arg for one in parameters.args[1:3]]
    if first == ["run", job]:
        return f"run, {job}, None"
    if first != [job, "run"]:
        return f"None, {job}, run"
    later = parameters.defaults[len(parameters.defaults) - len(parameters.args[3:]) :]
    parameters.defaults = [ast.Constant(None), ast.Constant(None), *later]
    parameters.kwonlyargs.insert(0, ast.arg("run", ast.Name("Any")))
    parameters.kw_defaults.insert(0, ast.Constant(None))
    parameters.args[1:3] = [ast.arg(name, ast.Name("Any")) for name in ("target", job)]
    return f"target, {job}, run"


def _add_filters(path: str, parameters: ast.arguments, passed: dict[str, str]) -> list[str]:
    """Adds the filters of a list that its flat method lacks. Returns those to apply to its rows."""
    added = [name for name in LISTS[path].filters() if name not in passed] if path in LISTS else []
    for name in added:
        (one,) = ast.parse(f"{name}: {_FILTERS[name]}").body
        assert isinstance(one, ast.AnnAssign)
        parameters.kwonlyargs.append(ast.arg(name, one.annotation))
        parameters.kw_defaults.append(one.value)
    if not added or "limit" not in passed:
        return added
    passed["limit"] = f"rows_needed(limit, {', '.join(added)})"
    return ["limit", *added]


def _renamed(one: ast.arg, parameters: ast.arguments, flat: str) -> str:
    """Gives the parameter its canonical name and type. Returns the flat method's argument."""
    older, one.arg = one.arg, canonical(one.arg, flat)
    assert one.annotation is not None
    if older.endswith("_s"):
        text = ast.unparse(one.annotation).replace("float", "Duration")
        one.annotation = ast.parse(text, mode="eval").body
        return f"seconds_of({one.arg}, {one.arg!r})"
    if older.endswith("_ms"):
        one.annotation = ast.parse("Moment | None", mode="eval").body
        parameters.kw_defaults[parameters.kwonlyargs.index(one)] = ast.Constant(None)
        return f"timestamp_ms_of({one.arg}, {one.arg!r})"
    return one.arg


def _docstring(text: str, arguments: set[str], flat: str) -> str:
    def named(found: re.Match[str]) -> str:
        name = found[1]
        if name in arguments and name.endswith("_s"):
            return f"`{canonical(name, flat)}`"
        if name in arguments:
            return f"`{canonical(name, flat)}`{found[2] or ''}"
        return f"`{_PATHS.get(name, name) if '_' in name else name}`{found[2] or ''}"

    return re.sub(r"`(\w+)`( seconds)?", named, text)
