"""What docs/reference/conventions.md promises of every noun, added to it when it is mounted.

A change gets `--json`, and `delete` accepts `--yes`.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final

import click

from titan.cli import ask, output
from titan.cli.derived import is_dry_run
from titan.cli.flags import flags_of
from titan.cli.options import json_option, typed_namespace
from titan.errors import NotFound, TitanError

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


_OF_THE_CLUSTER: Final = ("cluster", "workers", "pools", "namespaces")
_READING: Final = ("list", "get", "status", "locations", "usage", "limits")
_KNOW_NAMESPACES: Final = ("cluster storage prune", "cluster storage set", "cluster retention set")
_SHOWN_BY_GET: Final = ("set", "pause", "resume", "cordon", "uncordon", "reset", "logout", "revoke")


def complete(noun: click.Group, path: str) -> None:
    """Adds what the noun's own module leaves out."""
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
        if not output.wants_json() or is_dry_run():
            return change(**given)
        with contextlib.redirect_stdout(sys.stderr):
            change(**given)
        return show(given[_first_argument(command)])

    command.callback = with_json
    json_option()(command)
