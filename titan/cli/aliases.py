"""Hidden aliases: every command and option that works under another than its canonical name.

An alias resolves to the canonical command or parameter, without a warning. Released spellings are never
removed from these tables. The canonical names follow docs/reference/conventions.md.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

import click
from click.core import ParameterSource

TYPED_KEY: Final = "titan.typed"  # in `click.Context.meta`: the noun and verb that were typed
IMPLIED_KEY: Final = "titan.implied"  # there too, if the verb was left out
VERBS: Final = {"show": "get", "remove": "delete"}  # on every noun that has the canonical verb

COMMANDS: Final = {
    "add": "jobs add",
    "set": "jobs set",
    "reroute": "jobs reroute",
    "upload": "artifacts upload",
    "lock": "locks",
    "node": "master",
    "ca": "cluster ca",
    "sign-in": "cluster sso",
    "storage": "cluster storage",
    "cluster snapshots": "cluster backups list",
    "cluster backups off": "cluster backups disable",
    "teams": "namespaces",
    "teams list": "namespaces usage",
    "teams remove": "namespaces reset",
    "tokens revoke": "tokens delete",
    "users sign-out": "users logout",
    "workers open": "workers uncordon",
    # The verbs that stand alone, as one would guess them from `client.runs.cancel`.
    **{f"runs {verb}": verb for verb in ("wait", "why", "graph", "cancel", "pause", "resume")},
    **{f"runs {verb}": verb for verb in ("rerun", "repair", "signal", "logs")},
    **{f"jobs {verb}": verb for verb in ("logs", "output", "why", "cancel", "retry", "skip")},
    **{f"jobs {verb}": verb for verb in ("exec", "checkout", "steps")},
    **{f"gates {verb}": verb for verb in ("approve", "reject")},
    **{f"{noun} get": "status" for noun in ("runs", "jobs")},
    **{f"{noun} status": "status" for noun in ("runs", "jobs")},
    # Standard verbs on nouns whose field has its own word for them.
    "artifacts set": "artifacts publish",
    "services delete": "services stop",
    "workers pause": "workers cordon",
    "workers resume": "workers uncordon",
    "cluster get": "cluster status",
}

# The verb that a noun implies when it is given an option of that verb alone.
IMPLIED_VERBS: Final = {"cluster retention": "set"}


class Converted(NamedTuple):
    """An alias whose value is written differently from that of its canonical option."""

    flag: str
    convert: Callable[[str], str] = str
    envvar: str | None = None


def _times(factor: float, unit: str = "") -> Callable[[str], str]:
    def convert(text: str) -> str:
        try:
            return f"{float(text) * factor}{unit}"
        except ValueError:  # it has a unit, or the canonical option will refuse it
            return text

    return convert


def _utc(text: str) -> str:
    from datetime import UTC, datetime

    formats = ("%Y-%m-%d", "%Y-%m-%dT%H:%M", "%Y-%m-%dT%H:%M:%S")
    moment: datetime = click.DateTime(formats).convert(text, None, None)
    return moment.replace(tzinfo=UTC).isoformat()


_DAYS: Final = _times(86_400)
_MIB: Final = _times(1, "MiB")
_TAGS: Final = {"--requirement": "--worker-tags"}
_EDIT: Final = {"--note": "--reason"}
_DECISION: Final = {"--role": "--approver-role", "--reason": "--comment"}
_DEAD: Final = {"--name": "--pipeline", "--reason": "--error"}
_IN: Final = {"--in": "--in-namespace"}
_LOG: Final = {"--log-file-mb": Converted("--log-file-size", _MIB)}

OPTIONS: Final[Mapping[str, Mapping[str, str | Converted]]] = {
    "approve": _DECISION,
    "artifacts upload": {"--key": "--name"},
    "budgets set": {"--cpu": "--cpu-time", "--wall": "--wall-time"},
    "channels set": {"--quiet": "--quiet-hours"},
    "cluster ca get": {"--digest": "--fingerprint"},
    "cluster ca rotate": {"--keep-old": Converted("--keep-old-for", _times(3600))},
    "cluster inspect": {"--diff": "--compare"},
    "cluster restore": {"--name": "--backup"},
    "cluster storage use": {"--secret": "--secret-name"},
    "deploy": _TAGS,
    "dlq list": _DEAD,
    "dlq replay": _DEAD,
    "graph": {"--at": "--revision"},
    "install": {"--service": "--name", "--show": "--dry-run"},
    "jobs add": _EDIT,
    "jobs list": {"--group": "--items-of"},
    "jobs reroute": {**_TAGS, **_EDIT},
    "jobs set": {**_TAGS, **_EDIT, "--parents": "--depends-on", "--resources": "--resource"},
    "login": {"--name": "--username", "--authority": "--ca-fingerprint"},
    "master": {
        **_LOG,
        "--rtt-budget-ms": Converted("--rtt-budget", _times(1, "ms"), "TITAN_RTT_BUDGET_MS"),
    },
    "mcp": {"--cpu": "--cpu-time", "--key": "--bearer-token"},
    "pools set": {
        "--capability": "--tag",
        "--idle": "--idle-timeout",
        "--secret": "--secret-value",
    },
    "reject": _DECISION,
    "run": _TAGS,
    "repair": {"--date": "--dates"},
    "runs list": {"--name": "--pipeline", "--date": "--dates"},
    "schedules backfill": {
        "--date": "--dates",
        "--from": Converted("--since", _utc),
        "--to": Converted("--until", _utc),
    },
    "schedules import": _TAGS,
    "secrets set": {"--for": "--pipeline"},
    "services rollback": {"--to": "--revision"},
    "skip": _EDIT,
    "store set": {"--file": "--from-file"},
    "tokens create": {
        **_IN,
        "--for": Converted("--ttl", _DAYS),
        "--about": "--name",
        "--description": "--name",
    },
    "triggers test": {"--kind": "--event-type"},
    "up": {"--masters": "--num-masters", "--workers": "--num-workers"},
    "users delete": {"--to": "--new-owner"},
    "users hand-over": {"--to": "--new-owner"},
    "users invite": {**_IN, "--for": Converted("--ttl", _DAYS)},
    "users set": {**_IN, "--decides-as": "--approver-role"},
    "worker": {
        **_LOG,
        "--capability": "--tag",
        "--environments": "--keep-environments",
        "--keep-logs-mb": Converted("--keep-logs-size", _MIB),
        "--keep-files-mb": Converted("--keep-files-size", _MIB),
        "--keep-bundles-mb": Converted("--keep-bundles-size", _MIB),
    },
}


class OptionAlias(click.Option):
    """A hidden option that hands its words to the canonical one, which checks and converts them."""

    def __init__(self, flag: str, *, target: click.Option, how: Converted) -> None:
        super().__init__(
            [flag, f"alias{flag.replace('-', '_')}"], is_flag=target.is_flag or None,
            multiple=target.multiple, envvar=how.envvar, hidden=True, expose_value=False,
            is_eager=True,
        )  # fmt: skip
        self.target = target
        self._convert = how.convert

    def handle_parse_result(
        self, ctx: click.Context, opts: Mapping[str, Any], args: list[str]
    ) -> tuple[Any, list[str]]:
        """Runs before the canonical option, because it is eager."""
        assert isinstance(opts, dict)
        own, name = str(self.name), str(self.target.name)
        value = opts[own] if own in opts else self.value_from_envvar(ctx)
        if name in opts and not self.multiple:
            if own in opts:
                flags = self.opts[0], max(self.target.opts, key=len)
                raise click.UsageError(
                    "{} is an older name of {}; give only one".format(*flags), ctx
                )
            return None, args
        if value is None:
            return None, args
        source = ParameterSource.COMMANDLINE if own in opts else ParameterSource.ENVIRONMENT
        ctx.set_parameter_source(own, source)
        if self.multiple:
            opts[name] = [*map(self._convert, value), *opts.get(name, ())]
        else:
            opts[name] = self._convert(value) if isinstance(value, str) else value
        return None, args


def add_option_aliases(command: click.Command, path: str) -> None:
    """Gives the command at the canonical `path` its hidden options, once."""
    known = {flag: param for param in command.params for flag in param.opts}
    for flag, canonical in OPTIONS.get(path, {}).items():
        how = Converted(canonical) if isinstance(canonical, str) else canonical
        target = known[how.flag]
        assert isinstance(target, click.Option)
        if flag not in known:
            alias = OptionAlias(flag, target=target, how=how)
            command.params.insert(command.params.index(target) + 1, alias)
