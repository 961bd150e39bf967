"""`titan ca`: the cluster's own authority, and its rotation."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from titan.cli import ask, output, recovery_key
from titan.cli.options import json_option, masters_option

if TYPE_CHECKING:
    from titan.api.authorities import AuthorityView
    from titan.sdk import AsyncClient


async def _authorities(client: AsyncClient) -> list[AuthorityView]:
    return await client.list_authorities()


@click.group(invoke_without_command=True)
@masters_option()
@json_option()
@click.option("--pem", is_flag=True, help="Print the certificates, for programs that use HTTPS.")
@click.option("--digest", is_flag=True, help="Print the digest that `titan login` asks to confirm.")
@click.pass_context
def ca(ctx: click.Context, *, masters: ask.Masters, as_json: bool, pem: bool, digest: bool) -> None:
    """The authorities that sign certificates, and how many of each are in use."""
    if ctx.invoked_subcommand is not None:
        return
    found = ask.run(masters, _authorities)
    if as_json:
        output.print_json(found)
    elif digest and found:
        output.say(found[0].digest)
    elif pem:
        output.say("".join(one.certificate for one in found).rstrip())
    else:
        _show(found)


def _show(found: list[AuthorityView]) -> None:
    rows = [
        (
            one.digest[:12],
            "signs" if one.signs else "leaves",
            output.left(one.until_ms),
            str(one.masters),
            str(one.workers),
            str(one.people),
        )
        for one in found
    ]
    titles = ("authority", "state", "left", "masters", "workers", "people")
    output.print_table(titles, rows, empty="this cluster is open: it has no authority")
    for one in found:
        if one.waits_for:
            output.say(f"{one.digest[:12]} is still needed by {', '.join(one.waits_for)}")
        elif not one.signs:
            output.say(f"{one.digest[:12]} goes in {output.left(one.kept_until_ms)}")


@ca.command("rotate")
@click.option("--keep-old", "keep_h", type=click.FloatRange(min=0), default=24, metavar="HOURS",
              show_default=True, help="Programs may trust the old one by a file for so long.")  # fmt: skip
@click.option("--drop-old", is_flag=True,
              help="Wait for nobody who is away; also for a rotation that is under way.")  # fmt: skip
@masters_option()
def rotate(*, keep_h: float, drop_old: bool, masters: ask.Masters) -> None:
    """Let a new authority sign. All that run get new certificates by themselves.

    The old one is dropped when nobody needs it any more.
    """

    async def work(client: AsyncClient) -> list[AuthorityView]:
        await client.rotate_authority(keep_s=keep_h * 3600, drop_old=drop_old)
        return await client.list_authorities()

    _show(ask.run(masters, work))
    recovery_key.warn(masters, after_rotation=True)
