"""`titan namespaces`: which there are, and what each holds."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from titan.cli import ask, output
from titan.cli.groups import Group
from titan.cli.options import json_option, masters_option

if TYPE_CHECKING:
    from titan.api.namespaces import NamespaceView
    from titan.sdk import AsyncClient


@click.group(cls=Group, invoke_without_command=True)
@masters_option()
@json_option()
@click.pass_context
def namespaces(ctx: click.Context, *, masters: ask.Masters, as_json: bool) -> None:
    """Namespaces keep the runs, names and secrets of teams apart.

    One begins with the first thing that is put there: titan run --namespace research train.py
    """
    if ctx.invoked_subcommand is None:
        ctx.invoke(list_namespaces, masters=masters, as_json=as_json)


@namespaces.command("list")
@masters_option()
@json_option()
def list_namespaces(*, masters: ask.Masters, as_json: bool) -> None:
    """List those in which you have rights; * marks the one that you work in."""

    async def work(client: AsyncClient) -> tuple[str, list[NamespaceView]]:
        return client.namespace, await client.list_namespaces()

    current, found = ask.run(masters, work)
    if as_json:
        output.print_json(found)
        return
    output.print_table(
        ("namespace", "your role", "#live runs", "holds"),
        [
            (one.name + " *" * (one.name == current), one.role, str(one.live_runs), _holds(one))
            for one in found
        ],
        empty="you have rights in no namespace",
    )


def _holds(one: NamespaceView) -> str:
    words = (f"{count} {noun[:-1] if count == 1 else noun}" for noun, count in one.holds.items())
    return ", ".join(words) or "-"


@namespaces.command()
@click.argument("name")
@masters_option()
def remove(*, name: str, masters: ask.Masters) -> None:
    """Remove a namespace that holds nothing, with its audit."""
    ask.run(masters, lambda client: client.remove_namespace(name))
    output.say(f"{name} is removed")
