"""The codes of Titan's warnings. The manual's table is generated from this one.

A warning reports a fact that Titan has observed, never a guess about a program. Users name codes in
`TITAN_SILENCE`, so removing a released code needs an upgrade step.
`titan.common.user_log.warn` emits them.
"""

from __future__ import annotations

from typing import Final

WARNING_CODES: Final[dict[str, dict[str, str]]] = {
    "Projects and files": {
        "ignored_paths": "Ignored paths or credentials were kept out of the uploaded project.",
        "unsent_files": "An argument of `titan run`, or a file that a task has written, is not uploaded.",
        "unreadable_git": "Git could not report the project's tracked files or its version.",
        "volume_snapshot": "A volume's snapshot was taken with a warning.",
        "file_attributes": "An upload does not preserve a link, special file, mode or time.",
        "local_files": "A download has replaced, removed or kept local files that differ from the job's.",
        "worker_files": "A call changed files on its worker, which were not downloaded.",
    },
    "Calls": {
        "unsent_variables": "Variables that are set here are not sent with a call or job.",
        "edited_module": "A module's file has changed since the program imported it.",
        "call_finding": "A call got the project's version of a file that an earlier job has changed.",
        "changing_project": "The project keeps changing between calls, and each change is uploaded.",
        "hidden_output": "A call printed output that this way of calling does not show.",
        "partial_project": "Calls get only a part of the project, or no files at all.",
        "preferred_threads": "A joblib loop prefers threads, but its calls run in other processes.",
        "unread_failure": "An executor's call failed, and the program never read its result.",
    },
    "Values": {
        "changed_exception": "An exception arrives without some of its attributes.",
        "changed_type": "A value arrives with a different type than it was sent with.",
        "unshared_memory": "Views of one array arrive as separate arrays, as in a process pool.",
    },
    "Steps and agents": {
        "repeated_call": "A retried task makes calls again.",
        "kept_outcome": "A retried task keeps a call's earlier failure.",
        "earlier_call_runs": "A retried task waits for a call of an earlier attempt.",
        "held_task": "An attempt finds records that this release cannot replay, and suspends its task.",
        "not_suspended": "A waiting task keeps its process, because it could not be replayed.",
    },
    "Clients": {
        "deploy_plan": "The plan of a deploy has a warning.",
        "replaced_run": "A new run has replaced the run that was to be repeated.",
        "run_hint": "The cluster has advice about a finished run.",
        "skipped_master": "The client uses another master than the one at a configured address.",
        "pipeline_note": "A pipeline file has a valid setting with an effect that is easy to miss.",
        "recovery_key": "Setting up backups has created a recovery key, of which you need a copy.",
        "unused_setting": "A setting has no effect, or another one limits it.",
        "old_code": "Part of a run keeps its code or parameters after a rerun with new code.",
        "reused_run": "An idempotency key has returned an earlier run.",
        "unsent_request": "A call or another request could not be sent to the cluster.",
        "missing_history": "An answer lacks runs that are deleted or unavailable.",
    },
}
