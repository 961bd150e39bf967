"""`titan channels`: where people are told that something needs them."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

import click
import msgspec

from titan.api.channels import ChannelView, NoticeView
from titan.cli import ask, output
from titan.cli.groups import Group
from titan.cli.options import json_option, masters_option
from titan.errors import TitanError, UserError
from titan.spec.notify import KINDS, read_rules, written_rules
from titan.spec.pace import written_pace

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


@click.group(cls=Group)
def channels() -> None:
    """Where people are told that something needs them: web hooks, Slack, mail."""


@channels.command("set")
@click.argument("name")
@click.argument("address", default="")
@click.option("--on", "rules", metavar="KIND,…",
              help=f"What it is told of the whole cluster: {', '.join(KINDS)}, or none; late=30m "
              "waits so long first.  [default: all]")  # fmt: skip
@click.option(
    "--quiet", metavar="22:00-07:00", help="What comes in these hours is told afterwards; or none."
)
@click.option(
    "--digest",
    metavar="15m|08:00",
    help="One message for all that came in so long, or once a day; or none.",
)
@click.option("--timezone", help="Of these times, as Europe/Berlin.  [default: UTC]")
@click.option("--urgent", metavar="KIND,…", help="What is told at once all the same; or none.")  # fmt: skip
@masters_option()
def set_channel(
    *,
    name: str,
    address: str,
    rules: str | None,
    quiet: str | None,
    digest: str | None,
    timezone: str | None,
    urgent: str | None,
    masters: ask.Masters,
) -> None:
    """Add the channel NAME, or change it: https://…, slack://… or mailto:…"""
    try:
        on = None if rules is None else read_rules(rules)
    except ValueError as error:
        raise UserError(f"--on: {error}") from None
    kinds = None if urgent is None else [one.strip() for one in _or_none(urgent).split(",") if one]

    async def work(client: AsyncClient) -> None:
        await client.set_channel(
            name,
            address,
            on=on,
            quiet=_or_none(quiet),
            digest=_or_none(digest),
            timezone=timezone,
            urgent=kinds,
        )

    ask.run(masters, work)
    output.say(f"{name} is set; try it: titan channels test {name}{output.here()}")


_Given = TypeVar("_Given", str, str | None)


def _or_none(text: _Given) -> _Given:
    """What people call none has no letters elsewhere."""
    return "" if text == "none" else text


@channels.command("list")
@masters_option()
@json_option()
def list_channels(*, masters: ask.Masters, as_json: bool) -> None:
    """List the channels: what each is told, and how it went last."""

    async def work(client: AsyncClient) -> list[ChannelView]:
        return await client.list_channels()

    found = ask.run(masters, work)
    if as_json:
        output.print_json(msgspec.to_builtins(found))
        return
    output.print_table(
        ("name", "address", "on", "when", "last told", "waiting", "problem"),
        [
            (
                one.name,
                one.address,
                written_rules(one.on) or "what pipelines say",
                written_pace(one.quiet, one.digest, one.timezone, one.urgent),
                output.ago(one.told_ms) if one.told_ms else "never",
                str(one.waiting),
                output.last_error(one.problem, error=one.last_error, at_ms=one.last_error_ms),
            )
            for one in found
        ],
        empty="no channels; add one: titan channels set NAME https://…",
    )


@channels.command()
@click.argument("name", default="")
@click.option("--limit", type=click.IntRange(1, 1000), default=20, show_default=True)
@masters_option()
@json_option()
def messages(*, name: str, limit: int, masters: ask.Masters, as_json: bool) -> None:
    """List what people were told, or are to be, newest first; only to the channel NAME."""

    async def work(client: AsyncClient) -> list[NoticeView]:
        return await client.list_notices(name, limit=limit)

    found = ask.run(masters, work)
    if as_json:
        output.print_json(msgspec.to_builtins(found))
        return
    output.print_table(
        ("when", "to", "kind", "about", "what", "answer"),
        [
            (
                output.ago(one.at_ms),
                one.channel,
                f"{one.kind}, over" if one.over else one.kind,
                f"{one.run}/{one.job}".strip("/") or one.name,
                one.what,
                _delivery(one),
            )
            for one in found
        ],
        empty="no messages",
    )


def _delivery(notice: NoticeView) -> str:
    if notice.settled_ms:
        return notice.problem or notice.answer
    return f"retrying: {notice.problem}" if notice.problem else "on its way"


@channels.command()
@click.argument("name")
@masters_option()
def remove(*, name: str, masters: ask.Masters) -> None:
    """Forget the channel NAME, with what it has not been told yet."""

    async def work(client: AsyncClient) -> None:
        await client.delete_channel(name)

    ask.run(masters, work)
    output.say(f"{name} is removed")


@channels.command("test")
@click.argument("name")
@masters_option()
@json_option()
def try_channel(*, name: str, masters: ask.Masters, as_json: bool) -> None:
    """Send a message to NAME now, and say what the other side answered."""

    async def work(client: AsyncClient) -> NoticeView:
        return await client.test_channel(name)

    sent = ask.run(masters, work)
    if as_json:
        output.print_json(msgspec.to_builtins(sent))
    elif not sent.problem:
        output.say(f"{name} has it: {sent.answer}")
    if sent.problem:
        raise TitanError(f"{name} did not take it: {sent.problem}")
