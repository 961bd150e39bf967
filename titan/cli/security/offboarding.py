"""`titan users owned`, `hand-over` and `remove`: what happens to a user's work when they leave."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

import click

from titan.cli import ask, output
from titan.cli.options import json_option, masters_option
from titan.errors import Conflict, NotFound

if TYPE_CHECKING:
    from titan.api.security import OwnedView

_to_option = click.option(
    "--to", default="", metavar="USER", help="The new owner of schedules, triggers and live runs."
)
_pause_option = click.option("--pause", is_flag=True, help="Pause the schedules and triggers.")


@click.command()
@click.argument("name")
@masters_option(with_namespace=False)
@json_option()
def owned(*, name: str, masters: ask.Masters, as_json: bool) -> None:
    """List a user's schedules, triggers, live runs and tokens, in all namespaces."""
    found = ask.run(masters, lambda client: client.list_owned(name))
    if as_json:
        output.print_json(found)
    else:
        _show(found)


@click.command("hand-over")
@click.argument("name")
@_to_option
@_pause_option
@masters_option(with_namespace=False)
def hand_over(*, name: str, to: str, pause: bool, masters: ask.Masters) -> None:
    """Transfer or pause the work of a current or removed user."""
    if not to and not pause:
        raise click.UsageError("specify --to USER, --pause or both")
    work = _work(ask.run(masters, lambda client: client.list_owned(name)))
    if not work:
        raise NotFound(f"{name} owns no schedules, triggers or live runs")
    ask.run(masters, lambda client: client.hand_over(name, to=to, pause=pause))
    _report(work, to=to, pause=pause)


@click.command()
@click.argument("name")
@_to_option
@_pause_option
@click.option("--keep-token", "kept", multiple=True, metavar="ID",
              help="Keep a token that they issued for another user; may be repeated.")  # fmt: skip
@masters_option(with_namespace=False)
def remove(*, name: str, to: str, pause: bool, kept: tuple[str, ...], masters: ask.Masters) -> None:
    """Remove a user, and revoke their logins and all tokens that they hold or issued.

    Their schedules and triggers keep firing unless you pause them.
    """
    try:
        found = ask.run(masters, lambda client: client.list_owned(name))
    except Conflict:
        found = []
        output.say(
            "before cluster version 7, revoke the tokens they issued: titan tokens", err=True
        )
    ask.run(masters, lambda client: client.remove_user(name, to=to, pause=pause, keep_tokens=kept))
    output.say(f"{name} is removed")
    for one in found:
        if one.kind == "token":
            output.say(f"{'kept' if one.name in kept else 'revoked'} {one.name}: {one.detail}")
    _report(_work(found), to=to, pause=pause)
    if _work(found) and not to:
        command = f"titan users hand-over {shlex.quote(name)}"
        output.say(
            f"warning: their jobs cannot submit runs until you run: {command} --to USER", err=True
        )
        if not pause:
            output.say(
                f"they still run and receive secrets; to stop new runs: {command} --pause", err=True
            )


def _work(found: list[OwnedView]) -> list[OwnedView]:
    return [one for one in found if one.kind != "token"]


def _show(found: list[OwnedView]) -> None:
    rows = [(one.kind, one.name, one.namespace or "-", one.detail) for one in found]
    output.print_table(("kind", "name", "namespace", "detail"), rows, empty="nothing")


def _report(work: list[OwnedView], *, to: str, pause: bool) -> None:
    for one in work:
        state = "live" if one.kind == "run" else "paused" if pause else one.detail
        owner = f", now owned by {to}" if to else ""
        output.say(f"{one.kind} {one.name} in {one.namespace}: {state}{owner}")
