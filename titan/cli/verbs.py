"""What docs/reference/conventions.md promises of every noun, added to it when it is mounted.

A list gets its filters, a noun that masters only list gets `get`, and a change gets `--json`.
"""

from __future__ import annotations

__lazy_modules__ = ["titan.api.printed"]

import contextlib
import sys
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from titan.api.printed import as_printed
from titan.cli import ask, output
from titan.cli.flags import flags_of
from titan.cli.moments import moment
from titan.cli.options import client_options, json_option, typed_namespace
from titan.errors import NotFound, TitanError
from titan.sdk import listing

if TYPE_CHECKING:
    from titan.sdk import AsyncClient

T = TypeVar("T")

_FILTERS_KEY: Final = "titan.filters"  # in `click.Context.meta`
_ROW_KEY: Final = "titan.row"  # the same: what `get` found
_OF_THE_CLUSTER: Final = ("cluster", "workers", "pools", "namespaces")
_READING: Final = ("list", "get", "status", "locations", "usage", "limits")
_KNOW_NAMESPACES: Final = ("cluster storage prune", "cluster storage set", "cluster retention set")
_SHOWN_BY_GET: Final = ("set", "pause", "resume", "cordon", "uncordon", "reset", "logout", "revoke")


def complete(noun: click.Group, path: str) -> None:
    """Adds what the noun's own module leaves out."""
    for verb, command in list(noun.commands.items()):
        if rows := listing.LISTS.get(f"{path} {verb}"):
            _add_filters(command, rows)
            if rows.names and "get" not in noun.commands:
                noun.add_command(_get(path, command))
    for verb, command in noun.commands.items():
        is_shared = path.split(maxsplit=1)[0] in _OF_THE_CLUSTER and not isinstance(
            command, click.Group
        )
        if is_shared and verb not in _READING and f"{path} {verb}" not in _KNOW_NAMESPACES:
            _warn_of_namespace(command)
        if verb == "delete" and "--yes" not in flags_of(command):
            about = "Has no effect, because this command never asks."
            click.option("--yes", is_flag=True, expose_value=False, help=about)(command)
        if "--json" in flags_of(command) or path.startswith("cluster"):
            continue
        if verb == "delete":
            _add_json(command, lambda name: output.print_json({"name": name, "deleted": True}))
        elif verb in _SHOWN_BY_GET:
            _add_json(command, lambda name: _invoke_with(noun.commands["get"], name))


def selected(path: str, rows: Sequence[T]) -> list[T]:
    """The rows that the running command is to show."""
    meta = click.get_current_context().meta
    if _ROW_KEY in meta:
        return [meta[_ROW_KEY]]
    return listing.selected(path, rows, **filters())


def filters() -> dict[str, Any]:
    """The filters that the running command was given, as the client's nouns take them."""
    return dict(click.get_current_context().meta.get(_FILTERS_KEY, {}))


def warn_if_missing(noun: str, name: str, get: Callable[[AsyncClient], Awaitable[object]]) -> None:
    """Explains an empty answer to a misspelt name, which still has the exit code 0."""
    if output.wants_json():
        return
    try:
        ask.run(get)
    except NotFound:
        output.say(f"warning: no {noun} named {name!r} exists", err=True)
    except TitanError:  # the caller may not be allowed to look; the command itself has succeeded
        return


def _note_filter(ctx: click.Context, param: click.Parameter, value: Any) -> None:
    name = str(param.name).removeprefix("only_")
    if value:
        given = moment(value, option=name) if name in ("since", "until") else value
        ctx.meta.setdefault(_FILTERS_KEY, {})[name] = given
        ctx.meta[output.FILTERED_KEY] = True


def _add_filters(command: click.Command, rows: listing.Rows) -> None:
    when = "such as 2h, 7d or 2026-12-01"
    settings: dict[str, dict[str, Any]] = {
        "limit": {"type": click.IntRange(min=1), "metavar": "N", "help": "At most this many rows."},
        "since": {"metavar": "WHEN", "help": f"Only from this time on, {when}."},
        "until": {"metavar": "WHEN", "help": "Only before this time."},
        "state": {"metavar": "STATE", "help": f"Only in this state: {', '.join(rows.states)}."},
        "pipeline": {"metavar": "NAME", "help": "Only those of this pipeline."},
        "search": {"metavar": "TEXT", "help": "Only names that contain this text, in any case."},
        "tags": {
            "metavar": "TAG",
            "multiple": True,
            "help": "Only with this tag; may be repeated.",
        },
    }
    for name in rows.filters():
        if (flag := f"--{name.removesuffix('s')}") not in flags_of(command):
            option = click.Option(
                [flag, f"only_{name}"], callback=_note_filter, expose_value=False, **settings[name]
            )
            at = next(at for at, one in enumerate(command.params) if one.name == "masters")
            command.params.insert(at, option)


def _get(noun: str, lister: click.Command) -> click.Command:
    by = "ID or name" if "id" in listing.LISTS[f"{noun} list"].names else "name"

    @click.command(help=f"Show one {noun[:-1]}, given its {by}.")
    @click.argument("name")
    @client_options(namespace="--namespace" in flags_of(lister), json=True)
    @click.pass_context
    def get(ctx: click.Context, /, *, name: str) -> None:
        row = ask.run(lambda client: getattr(client, noun).get(name))
        if output.wants_json():
            output.print_json(as_printed(row))
        else:
            ctx.meta[_ROW_KEY] = row
            ctx.invoke(lister)

    return get


def _warn_of_namespace(command: click.Command) -> None:
    """A script may give the option to every command, so it is not refused."""
    change = command.callback
    assert change is not None

    def with_warning(**given: Any) -> Any:
        if name := typed_namespace():
            output.say(f"warning: --namespace {name} does not limit this command", err=True)
        return change(**given)

    command.callback = with_warning


def _first_argument(command: click.Command) -> str:
    return next(str(one.name) for one in command.params if isinstance(one, click.Argument))


def _invoke_with(command: click.Command, name: str) -> None:
    click.get_current_context().invoke(command, **{_first_argument(command): name})


def _add_json(command: click.Command, show: Callable[[str], None]) -> None:
    """With `--json`, the command's own words go to standard error, and `show` prints the state."""
    change = command.callback
    assert change is not None

    def with_json(**given: Any) -> Any:
        if not output.wants_json():
            return change(**given)
        with contextlib.redirect_stdout(sys.stderr):
            change(**given)
        return show(given[_first_argument(command)])

    command.callback = with_json
    json_option()(command)
