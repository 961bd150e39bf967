"""Which verb to suggest for a method that the clients lack, such as `list_runs` or `store_get`."""

from __future__ import annotations

from typing import Final

# By noun: `name=verb`, or only the name if the verb has the same.
_VERBS: Final = {
    "runs": "list_runs=list get_run=get submit_dag=submit submit_job submit_yaml submit_each "
    "submit_only wait watch_run=watch why_run=why pause resume list_pauses=pauses "
    "list_deadlocks=deadlocks signal graph revisions undo mutate changing add_yaml "
    "get_results=results run_artifacts=artifacts search_logs deploy_script=submit_job "
    "cancel rerun",
    "jobs": "set_job=set wait_job=wait fetch_logs=logs follow_logs log_bytes get_output=output "
    "get_result=result why retry skip reroute exec job_steps=steps job_artifacts=artifacts "
    "get_job_status=get list_jobs=list add_jobs=add rerun_from=rerun set_priority=set "
    "set_requirement=set set_resources=set set_parents=set",
    "gates": "pending_gates=list get_gate=get approve reject",
    "notes": "list_notes=list add_note=create remove_note=delete",
    "dlq": "dead_letters=list replay replay_all",
    "pipelines": "list_saved_dags=list get_saved_dag=get submit_saved_dag=run save_dag=set "
    "delete_saved_dag=delete",
    "schedules": "list_schedules=list get_schedule=get set_schedule=set delete_schedule=delete "
    "pause_schedule=pause resume_schedule=resume run_schedule=run backfill_schedule=backfill",
    "triggers": "list_triggers=list get_trigger=get set_triggers=set delete_trigger=delete "
    "pause_trigger=pause resume_trigger=resume test_trigger=test",
    "services": "list_services=list get_service=get service_status=status deploy_services=deploy "
    "plan_services=plan scale_service=scale restart_service=restart rollback_service=rollback "
    "stop_services=stop_all stop_service=stop service_history=history",
    "agents": "agent_runs=list agent_run=get",
    "budgets": "list_budgets=list get_budget=get set_budget=set",
    "channels": "list_channels=list delete_channel=delete test_channel=test list_notices=messages "
    "set_channel=set",
    "secrets": "list_secrets=list delete_secret=delete rotate_secrets=rotate set_secret=set",
    "artifacts": "list_artifacts=list delete_artifact=delete publish_artifact=publish "
    "upload_project_folder=upload_folder upload_file=upload get_artifact=get fetch_artifact=get "
    "download_artifacts=download",
    "store": "store_list=list store_get=get store_put=set store_delete=delete watch wait_for=wait"
    " store_cas=cas store_incr=incr store_sadd=sadd store_srem=srem store_smembers=smembers",
    "locks": "list_locks=list lock=hold",
    "volumes": "list_volumes=list delete_volume=delete snapshot_volume=snapshot "
    "restore_volume=restore",
    "workers": "list_workers=list launch_workers=launch set_worker_mode=drain bar",
    "pools": "list_pools=list set_pool=set remove_pool=delete",
    "environments": "list_environments=list remove_environments=delete",
    "namespaces": "list_namespaces=list remove_namespace=delete remove_team=reset "
    "list_teams=usage list_limits=limits set_team=set",
    "users": "set_user=set invite_user=invite revoke_logins=revoke remove_user=delete "
    "end_sessions=logout list_owned=owned hand_over",
    "tokens": "create_join_token=create create_access_token=create revoke_token=delete",
    "cluster": "cluster_info=status",
    "cluster.backups": "list_backup_plans=get plan_backups=set drop_backups=disable",
    "cluster.ca": "list_authorities=get rotate_authority=rotate",
    "cluster.recovery_key": "check_keyring=get set_recovery_key=create",
    "cluster.retention": "get_retention=get list_pipeline_retention=get set_retention=set "
    "set_pipeline_retention=set",
    "cluster.sso": "sign_in=get set_sign_in=set remove_sign_in=delete",
    "cluster.storage": "storage_usage=get storage_locations=locations use_storage=use "
    "prune_runs=prune set_storage_budget=set",
}


def suggestion(name: str) -> str:
    """Returns a path such as `runs.list`, or ""."""
    for noun, words in _VERBS.items():
        for word in words.split():
            if word.partition("=")[0] == name:
                return f"{noun}.{word.rpartition('=')[2]}"
    return ""
