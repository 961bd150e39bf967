"""Groups of commands that answer a wrong word with the right one, and values that begin with a minus."""

from __future__ import annotations

import difflib
import re
import sys
from typing import Final

import click

from titan.errors import UserError

_NEGATIVE: Final = re.compile(r"-\.?[0-9]")

# What other tools call it, by what it may be called here; the first one that the group has is meant.
_ELSEWHERE: Final = {
    "ls": ("list", "runs"),
    "list": ("runs",),
    "ps": ("list", "status"),
    "rm": ("delete", "remove", "revoke", "cancel"),
    "del": ("delete", "remove"),
    "remove": ("delete",),
    "delete": ("remove", "revoke", "cancel"),
    "create": ("set", "save", "publish", "deploy"),
    "new": ("set", "save"),
    "add": ("set", "save", "publish", "create"),
    "put": ("set", "publish"),
    "update": ("set",),
    "cat": ("get", "logs"),
    "read": ("get",),
    "download": ("get", "artifacts"),
    "push": ("publish", "upload"),
    "describe": ("show", "status"),
    "inspect": ("show", "status"),
    "info": ("show", "status"),
    "get": ("show", "status"),
    "start": ("run", "resume", "up"),
    "trigger": ("run",),
    "submit": ("run", "deploy"),
    "exec": ("run",),
    "apply": ("deploy", "set"),
    "stop": ("cancel", "pause", "shutdown"),
    "kill": ("cancel", "stop", "shutdown"),
    "abort": ("cancel",),
    "restart": ("retry", "rerun"),
    "replay": ("rerun",),
    "log": ("logs",),
    "tail": ("logs",),
    "explain": ("why",),
    "server": ("node", "up"),
    "master": ("node",),
    "masters": ("cluster",),
    "agent": ("worker", "agents"),
    "nodes": ("workers",),
    "cron": ("schedules",),
    "hooks": ("triggers",),
    "webhooks": ("triggers",),
    "events": ("triggers",),
    "kv": ("store",),
    "dag": ("pipelines",),
    "dags": ("pipelines",),
}

# Topics that users try as top-level commands, keyed by the command that covers them.
TOPICS: Final = {
    "login": ("auth", "authenticate", "authentication", "signin"),
    "logout": ("signout",),
    "sign-in": ("sso", "oidc", "oauth", "openid"),
    "users": (
        "role",
        "roles",
        "rbac",
        "permission",
        "permissions",
        "acl",
        "account",
        "accounts",
        "password",
    ),
    "users invite": ("invite",),
    "tokens": ("apikey", "api-key", "join"),
    "ca": ("tls", "mtls", "ssl", "cert", "certs", "certificate", "certificates"),
    "channels": (
        "alert",
        "alerts",
        "alerting",
        "notify",
        "notification",
        "notifications",
        "slack",
        "email",
    ),
    "cluster backups": ("backup", "backups"),
    "cluster restore": ("restore", "recover", "recovery"),
    "cluster snapshot": ("snapshot", "snapshots"),
    "cluster retention": ("retention",),
    "cluster": ("ha", "failover", "leader", "quorum", "raft"),
    "teams": ("quota", "quotas", "share", "shares", "fairshare"),
    "teams limits": ("limit", "limits", "rate", "rates", "ratelimit", "rate-limit", "concurrency"),
    "namespaces": ("ns", "tenant", "tenants"),
    "pools": ("scale", "scaling", "autoscale", "autoscaler", "autoscaling"),
    "workers drain": ("drain",),
    "workers cordon": ("cordon",),
    "workers uncordon": ("uncordon",),
    "schedules backfill": ("backfill",),
    "pipelines": ("workflow", "workflows", "flow", "flows"),
    "pipelines sync": ("git", "sync"),
    "triggers": ("webhook", "sensor", "sensors"),
    "gates": ("approval", "approvals", "hitl"),
    "doctor": ("troubleshoot", "troubleshooting", "diagnose", "debug", "health"),
    "validate": ("lint", "check"),
    "top": ("monitor", "watch", "queue", "queues"),
    "storage prune": ("prune", "gc", "clean", "cleanup"),
    "graph": ("deps", "dependencies", "undo"),
    "jobs": ("task", "tasks"),
    "install": ("systemd",),
    "run --help": ("gpu", "gpus", "timeout", "retries", "cache", "caching", "env", "environment"),
    "set --help": ("priority", "preempt", "preemption"),
    "worker --help": ("docker", "podman", "container", "containers", "sandbox"),
    "node --help": ("metrics", "prometheus", "dashboard", "ui"),
    "--help": ("config", "configure", "configuration", "settings"),
}


class Group(click.Group):
    """A group whose error for an unknown command names the one that was probably meant."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """The command of the first word. Raises `UserError` when there is none."""
        name = args[0]
        is_known = self.get_command(ctx, name) is not None
        if is_known or ctx.resilient_parsing or name.startswith("-"):
            return super().resolve_command(ctx, args)
        raise UserError(
            f"No such command {name!r}", hint=self._meant(ctx, name) or f"{ctx.command_path} --help"
        )

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Lists the subcommands, wrapping long summaries that Click would truncate."""
        rows = [
            (name, command.get_short_help_str(limit=sys.maxsize))
            for name, command in sorted(self.commands.items())
            if not command.hidden
        ]
        with formatter.section("Commands"):
            formatter.write_dl(rows)

    def _meant(self, ctx: click.Context, name: str) -> str:
        if name == "version":
            return "did you mean `titan --version`?"
        known = self.list_commands(ctx)
        folded = name.lower()
        if folded in ("list", "ls") and "list" not in known and self.invoke_without_command:
            return f"did you mean `{ctx.command_path}`?"
        near = [word for word in _ELSEWHERE.get(folded, ()) if word in known][:1]
        if not near and ctx.parent is None:
            near = [command for command, words in TOPICS.items() if folded in words]
        near = near or difflib.get_close_matches(folded, known, n=2, cutoff=0.6)
        return (
            f"did you mean {' or '.join(f'`{ctx.command_path} {one}`' for one in near)}?"
            if near
            else ""
        )


class ValueCommand(click.Command):
    """A command whose values may be negative numbers: `titan store set offset -5`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Read the words; once more with `-5` as a value when there is no such option."""
        try:
            return super().parse_args(ctx, list(args))
        except click.NoSuchOption as error:
            if not any(map(_NEGATIVE.match, args)) or error.option_name.startswith("--"):
                raise
        ctx.ignore_unknown_options = True
        return super().parse_args(ctx, args)
