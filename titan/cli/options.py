"""Options that several commands share."""

from __future__ import annotations

__lazy_modules__ = [
    "titan.cli.log_output",
    "titan.cli.paths",
    "titan.spec.byte_sizes",
    "titan.spec.foreign_words",
    "titan.spec.labels",
    "titan.spec.messages",
    "titan.spec.values",
]

import functools
import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click
from click.core import ParameterSource

from titan.cli import ask, output
from titan.cli.log_output import FORMATS, LogOutput
from titan.cli.paths import EXISTING_FILE
from titan.cli.units import Duration, Size
from titan.config import split_addresses
from titan.errors import UserError
from titan.ids import DEFAULT_NAMESPACE
from titan.limits import DURATION_MS_MAX, MIB, SERVICE_PORTS_FIRST, SERVICE_PORTS_LAST
from titan.spec.byte_sizes import parse_mib
from titan.spec.durations import in_words, seconds_in
from titan.spec.foreign_words import RESOURCE_WORDS
from titan.spec.labels import read_pairs

if TYPE_CHECKING:
    from titan.spec.model import Scalar
from collections.abc import Sequence

from titan.spec.messages import SIZES
from titan.spec.namespaces import VARIABLE, checked_namespace
from titan.spec.values import resources

Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]


def _addresses(
    _ctx: click.Context, param: click.Parameter, value: str | None
) -> tuple[str, ...] | None:
    if value is None:
        return None
    found = split_addresses(value)
    if not found:
        raise UserError(f"--{param.name} requires an address", hint="e.g. 127.0.0.1:9090")
    return found


def amounts(
    _ctx: click.Context, _param: click.Parameter, values: tuple[str, ...]
) -> dict[str, int]:
    """`NAME=N`, repeated, as resources: `cpus` may be a fraction and becomes `cpu_milli`,
    and `memory` may be a size."""
    found: dict[str, float] = {}
    for text in values:
        name, _, amount = text.partition("=")
        try:
            found[name.strip()] = float(amount)
        except ValueError:
            found |= _size_in(name.strip(), amount)
    try:
        checked = resources(found)
    except ValueError as why:
        raise UserError(f"invalid resource: {why}") from None
    warn_of_custom(checked)
    return checked


def warn_of_custom(amounts: Mapping[str, object]) -> None:
    """`memory=512`, `cpu=2` and `gpu=1` have always named custom resources, but rarely on purpose."""
    for name, amount in amounts.items():
        meant = RESOURCE_WORDS.get(name.lower())
        if meant and isinstance(amount, int | float) and not amount % 1:
            right = f"{meant}={amount:.0f}{'MiB' * (meant == 'memory')}"
            output.say(
                f"warning: {name}={amount:.0f} is a custom resource; did you mean --resource {right}?",
                err=True,
            )


def _size_in(name: str, amount: str) -> dict[str, int]:
    """A resource whose amount is not a number, as it is stored. Raises `UserError`."""
    if (stored := f"{name}_mb") not in SIZES:
        raise UserError(f"'{name}={amount}' is not NAME=NUMBER", hint="e.g. gpus=2 or memory=4GiB")
    try:
        return {stored: parse_mib(amount)}
    except ValueError as why:
        raise UserError(f"invalid resource: {name} {why}") from None


def _enter_namespace(ctx: click.Context, _param: click.Parameter, name: str | None) -> None:
    """By the environment, while the command lasts: so the clients of a pipeline in Python follow."""
    if name is None:
        return
    before = os.environ.get(VARIABLE)
    os.environ[VARIABLE] = checked_namespace(name)
    if before is None:
        ctx.call_on_close(lambda: os.environ.pop(VARIABLE, None))
    else:
        ctx.call_on_close(lambda: os.environ.update({VARIABLE: before}))


def check_whole_cluster(effect: str, *, hint: str) -> None:
    """Refuse a change that the chosen namespace seems to limit and does not."""
    if (name := os.environ.get(VARIABLE, "")) not in ("", DEFAULT_NAMESPACE):
        raise UserError(
            f"{effect} of every namespace, not only of {name}",
            hint=f"{hint}, or use --namespace {DEFAULT_NAMESPACE}",
        )


def typed_namespace() -> str:
    """The one that `--namespace` gives the running command or its noun; "" for the default one."""
    ctx: click.Context | None = click.get_current_context()
    while ctx and ctx.get_parameter_source("namespace") is not ParameterSource.COMMANDLINE:
        ctx = ctx.parent
    name = os.environ.get(VARIABLE, "") if ctx else ""
    return "" if name == DEFAULT_NAMESPACE else name


def masters_option(**settings: Any) -> Decorator:
    """`--masters a,b,c` as a parameter of the command. One is enough: the others are discovered."""
    return click.option(
        "--masters",
        envvar="TITAN_MASTERS",
        metavar="H:P,…",
        help="Master addresses; one reachable master is enough.  [default: $TITAN_MASTERS, a "
        "client's last login, or 127.0.0.1:9090]",
        **{"callback": _addresses, **settings},
    )


def _choose_masters(ctx: click.Context, param: click.Parameter, value: str | None) -> None:
    # In `titan pools --masters A list`, A beats the environment's value for `list`.
    is_typed = ctx.get_parameter_source("masters") is click.core.ParameterSource.COMMANDLINE
    if is_typed or not ctx.meta.get(ask.MASTERS_KEY):
        ctx.meta[ask.MASTERS_KEY] = _addresses(ctx, param, value)


def client_options(*, namespace: bool = True, json: bool = False) -> Decorator:
    """The options of a command that talks to a cluster: `--masters`, `--namespace` and `--json`.

    The command takes no parameter for them. `ask.run` connects accordingly, and `output.wants_json`
    says what to print. Given to a group, they hold for its subcommand too.
    """
    namespace_option = click.option(
        "--namespace",
        metavar="NAME",
        callback=_enter_namespace,
        expose_value=False,
        help="Namespace to work in.  [default: $TITAN_NAMESPACE or default]",
    )

    def add(command: Callable[..., Any]) -> Callable[..., Any]:
        command = json_option()(command) if json else command
        command = namespace_option(command) if namespace else command
        return masters_option(callback=_choose_masters, expose_value=False)(command)

    return add


CODE: Final = {  # click's settings for the option `code` of a rerun
    "type": click.Path(exists=True, path_type=Path),
    "metavar": "PATH",
    "help": "Upload this project folder or pipeline file as the new code.",
}


def reason_option() -> Decorator:
    """`--reason`, for a change that the audit log or the run's history records."""
    return click.option("--reason", default="", metavar="TEXT", help="Why, for the record.")


def every_option() -> Decorator:
    """`--every`, in seconds, for a command that has `--cron`."""
    return click.option(
        "--every",
        type=Duration(min_s=1),
        metavar="DURATION",
        help="In place of --cron: an interval that divides a minute, hour or day, such as 15m.",
    )


def date_option(about: str = "Run it for this date, such as 2026-12-01.") -> Decorator:
    """`--date`, for commands that start a run."""
    return click.option("--date", default=None, metavar="DATE", help=about)


def no_cache_option() -> Decorator:
    """`--no-cache`, for commands that start a run."""
    return click.option(
        "--no-cache",
        is_flag=True,
        help="Bypass result caching and run every job, including in sub-runs.",
    )


def _choose_json(ctx: click.Context, _param: click.Parameter, is_given: bool) -> None:
    if is_given:
        ctx.meta[output.JSON_KEY] = True


def json_option() -> Decorator:
    """`--json`, which the command reads with `output.wants_json`."""
    return click.option(
        "--json",
        is_flag=True,
        callback=_choose_json,
        expose_value=False,
        help="Print JSON instead of a table.",
    )


def _labels(_ctx: click.Context, _param: click.Parameter, pairs: tuple[str, ...]) -> dict[str, str]:
    try:
        return read_pairs(pairs)
    except ValueError as why:
        raise UserError(f"--label {why}", hint="e.g. --label team=data") from None


def labels_option(about: str = "Label the run; may be repeated.") -> Decorator:
    """`--label KEY=VALUE`, repeated, as a mapping."""
    return click.option(
        "--label", "labels", multiple=True, metavar="KEY=VALUE", callback=_labels, help=about
    )


def seconds_option(
    flag: str,
    name: str,
    *,
    default: float,
    about: str,
    least: float = 0,
) -> Decorator:
    """A duration, converted to seconds, that has a default."""
    return click.option(
        flag,
        name,
        type=Duration(min_s=least),
        default=in_words(round(default * 1000)),
        show_default=True,
        metavar="DURATION",
        help=about,
    )


def duration_ms(*, min_ms: int = 0, max_ms: int = DURATION_MS_MAX) -> Callable[..., int | None]:
    """An option callback that converts a duration such as `90` or `10m` to milliseconds."""

    def convert(_ctx: click.Context, _param: click.Parameter, text: str | None) -> int | None:
        if text is None:
            return None
        seconds = seconds_in(text)
        if seconds is None or not 0 <= seconds * 1000 <= max_ms:
            raise click.BadParameter(
                f"expected a duration such as 90s or 10m, at most {in_words(max_ms)}; got {text!r}"
            )
        if seconds * 1000 < min_ms:
            raise click.BadParameter(f"expected at least {in_words(min_ms)}; got {text!r}")
        return round(seconds * 1000)

    return convert


def own_files_options() -> Decorator:
    """`--tls-cert`, `--tls-key`, `--tls-ca`: files of one's own company."""
    file = EXISTING_FILE

    def add(command: Callable[..., Any]) -> Callable[..., Any]:
        for flag, about in (
            ("--tls-ca", "CA certificates to trust for this cluster."),
            ("--tls-key", "Private key for --tls-cert."),
            ("--tls-cert", "A TLS certificate from your own CA, used instead of a token."),
        ):
            command = click.option(flag, type=file, metavar="FILE", help=about)(command)
        return command

    return add


def log_format_option() -> Decorator:
    """`--log-format`: lines for people, JSON for programs."""
    return click.option(
        "--log-format",
        envvar="TITAN_LOG_FORMAT",
        default="lines",
        show_default=True,
        type=click.Choice(FORMATS, case_sensitive=False),
        help="Log as plain text or as one JSON object per line. Also set by $TITAN_LOG_FORMAT.",
    )


def log_options() -> Decorator:
    """`--log-level`, `--log-format`, `--log-file` and its limits; the command gets them as `log`."""

    def add(command: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(command)
        def with_log(
            *, log_level: str, log_format: str, log_file: Path | None, log_file_size: int, log_files: int,
            **others: Any,
        ) -> Any:  # fmt: skip
            log = LogOutput(log_level, log_format, log_file, log_file_size / MIB, log_files)
            return command(log=log, **others)

        found: Callable[..., Any] = with_log
        for option in (
            click.option(
                "--log-files", type=click.IntRange(0, 1000), default=LogOutput().files,
                show_default=True, help="Number of rotated log files to keep: PATH.1, PATH.2, …",
            ),
            click.option(
                "--log-file-size", type=Size(min_bytes=MIB), default=f"{LogOutput().file_mb}MiB",
                show_default=True, help="Rotate the log file at this size.",
            ),
            click.option(
                "--log-file", metavar="PATH", type=click.Path(dir_okay=False, path_type=Path),
                help="Log to this file instead of stderr.",
            ),
            log_format_option(),
            click.option(
                "--log-level", envvar="TITAN_LOG", default="info", show_default=True,
                type=click.Choice(["debug", "info", "warning", "error"], case_sensitive=False),
                help="Minimum log level. Also set by $TITAN_LOG.",
            ),
        ):  # fmt: skip
            found = option(found)
        return found

    return add


def lifeline_option() -> Decorator:
    """`--die-with-parent`: for processes that another one supervises; not for people."""
    return click.option("--die-with-parent", type=int, default=0, hidden=True, metavar="PID")


def service_ports_option() -> Decorator:
    """`--service-ports 31000-31999`, or one port: first and last."""

    def read(_ctx: click.Context, _param: click.Parameter, value: str) -> tuple[int, int]:
        first, _, last = value.partition("-")
        if not first.isdecimal() or not (last or first).isdecimal():
            raise UserError(f"--service-ports: invalid range {value!r}; expected e.g. 31000-31999")
        return int(first), int(last or first)

    return click.option(
        "--service-ports",
        default=f"{SERVICE_PORTS_FIRST}-{SERVICE_PORTS_LAST}",
        show_default=True,
        metavar="A-B",
        callback=read,
        help="Port range to allocate service ports from.",
    )


def read_assignments(pairs: tuple[str, ...], *, option: str = "--param") -> dict[str, Scalar]:
    """`NAME=VALUE` pairs as text: what they mean is known where they are declared."""
    given: dict[str, Scalar] = {}
    for pair in pairs:
        name, equals, text = pair.partition("=")
        if not equals:
            raise UserError(f"{option} {pair!r} is not NAME=VALUE")
        given[name] = text
    return given


def all_of(options: Sequence[Decorator]) -> Decorator:
    """Several options, which the help shows in this order."""

    def add(command: Callable[..., Any]) -> Callable[..., Any]:
        for option in reversed(options):
            command = option(command)
        return command

    return add
