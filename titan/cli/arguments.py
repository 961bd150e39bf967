"""The arguments and options of a command, made from those of a verb."""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import partial
from typing import Any, Final, Literal, get_args, get_origin

import click

from titan.api.operations.signatures import REQUIRED, Argument, Declaration
from titan.cli import units
from titan.cli.moments import moment
from titan.cli.options import read_assignments
from titan.cli.targets import complete_job, complete_run
from titan.common.moments import Moment
from titan.errors import UserError
from titan.spec.durations import Duration, in_words, ms_of

_JOB_ARGUMENTS: Final = ("run_or_job", "run_or_gate")
_METAVARS: Final = {
    "run": "RUN",
    "job": "JOB",
    "jobs": "JOB",
    "state": "STATE",
    "pipeline": "NAME",
    "tags": "TAG",
    "worker": "WORKER",
}


class _Integer(click.types.IntParamType):
    """A whole number that can be sent."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        if abs(number := int(super().convert(value, param, ctx))) >= 2**63:
            self.fail(f"{value} is too large", param, ctx)
        return number


def job_argument(declared: Declaration) -> str:
    """Return `job` or `gate` if the verb names one as `[RUN] JOB`, else ""."""
    names = (argument.name for argument in declared.arguments if argument.name in _JOB_ARGUMENTS)
    return next(names, "").removeprefix("run_or_")


def parameters_of(
    declared: Declaration, settings: Mapping[str, Mapping[str, Any] | None]
) -> list[click.Parameter]:
    """`settings` are click's further settings by argument; None leaves an argument out."""
    specs = {
        argument.name: declared.operation.flags.get(argument.name, _usual_spec(argument))
        for argument in declared.arguments
        if settings.get(argument.name, {}) is not None and argument.name not in _JOB_ARGUMENTS
    }
    if job := job_argument(declared):
        specs[job] = f"[RUN] {job.upper()}"
    found: list[click.Parameter] = []
    for argument in declared.arguments:
        spec, more = specs.get(argument.name, ""), settings.get(argument.name) or {}
        if spec.startswith("--"):
            flag, _, metavar = spec.partition(" ")
            about = in_flags(argument.help, declared)
            found.append(
                click.Option(
                    [flag, argument.name], **_option(argument, metavar, about) | dict(more)
                )
            )
        elif spec:
            found.append(
                click.Argument(
                    [argument.name], **_positional(argument, spec, is_job=argument.name == job)
                )
            )
    return found


def _usual_spec(argument: Argument) -> str:
    name = argument.name.rstrip("_")
    if argument.is_positional and name != "limit":
        return name.upper() if argument.default is REQUIRED else f"[{name.upper()}]"
    name = name.removesuffix("s") if get_origin(argument.kind) is tuple else name
    return f"--{name.replace('_', '-')}"


def in_flags(text: str, declared: Declaration) -> str:
    """Return a help text with the options in place of the arguments that it names."""
    words = {
        argument.name: spec.split()[0] if spec.startswith("--") else spec.strip("[].").upper()
        for argument in declared.arguments
        if (spec := declared.operation.flags.get(argument.name, _usual_spec(argument)))
    }
    return re.sub(r"`(\w+)`", lambda found: words.get(found[1], found[1]), text)


def _positional(argument: Argument, spec: str, *, is_job: bool) -> dict[str, Any]:
    settings: dict[str, Any] = {"metavar": spec, "required": is_job or not spec.startswith("[")}
    if is_job:
        return settings | {"nargs": -1, "shell_complete": complete_job}
    if argument.name in ("run", "runs"):
        settings["shell_complete"] = complete_run
    if spec.endswith("..."):
        settings["nargs"] = -1
        if argument.kind is str:
            settings["callback"] = lambda _ctx, _param, words: " ".join(words)
    return settings | ({"type": _Integer()} if argument.kind is int else {})


def _option(argument: Argument, metavar: str, about: str) -> dict[str, Any]:
    kind, default, origin = argument.kind, argument.default, get_origin(argument.kind)
    settings: dict[str, Any] = {"help": about, "required": default is REQUIRED}
    if kind is bool:
        return settings | {"is_flag": True}
    if origin in (tuple, dict):
        settings |= {"multiple": True, "help": f"{about.removesuffix('.')}; may be repeated."}
    if origin is dict:
        settings["callback"] = partial(_assignments, is_whole=get_args(kind)[1] is int)
        metavar = metavar or "NAME=VALUE"
    elif kind == Moment:
        settings["callback"] = lambda _ctx, param, text: moment(text or "", option=param.name)
        metavar = "WHEN"
    elif kind == Duration:
        settings["type"], metavar = units.Duration(), "DURATION"
        default = default and default is not REQUIRED and in_words(ms_of(default, argument.name))
    elif kind is int:
        settings["type"] = click.IntRange(1, 2**31) if argument.name == "limit" else _Integer()
        metavar = metavar or "N"
    elif origin is Literal:
        settings["type"] = click.Choice(get_args(kind))
    elif not metavar:
        metavar = _METAVARS.get(argument.name, "TEXT")
    if default and default is not REQUIRED:
        settings |= {"default": default, "show_default": True}
    return settings | {"metavar": metavar or None}


def _assignments(
    _ctx: click.Context, param: click.Parameter, pairs: tuple[str, ...], *, is_whole: bool
) -> dict[str, Any] | None:
    given: dict[str, Any] = read_assignments(pairs, option=param.opts[0])
    for name, text in given.items() if is_whole else ():
        if not re.fullmatch(r"\s*[-+]?[0-9](_?[0-9]){0,17}\s*", text):
            raise UserError(
                f"{param.opts[0]} {f'{name}={text}'!r} is not NAME=N", hint="e.g. tokens=50000"
            )
        given[name] = int(text)
    return given or None
