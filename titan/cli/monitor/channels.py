"""`titan channels`: where people are told that something needs them."""

from __future__ import annotations

import time
from typing import TypeVar

import click
import msgspec

from titan.api.channels import ChannelView, NoticeView
from titan.cli import ask, output, verbs
from titan.cli.groups import Group
from titan.cli.options import client_options
from titan.errors import TitanError, UserError
from titan.spec.channels import is_catalog
from titan.spec.notify import KINDS, LINEAGE, read_rules, written_rules
from titan.spec.pace import written_pace


@click.group(cls=Group)
def channels() -> None:
    """Manage alerts and notifications (Slack, email, webhook).

    \b
    Examples:
      titan channels set ops https://alerts.example.org/titan
      titan channels test ops
    """


@channels.command("set")
@click.argument("name")
@click.argument("address", default="")
@click.option("--on", "rules", metavar="KIND,…",
              help=f"Cluster-wide events to notify about: {', '.join(KINDS)}, or none. Add a "
              "delay with late=30m.  [default: all but late and backlog]")  # fmt: skip
@click.option(
    "--quiet-hours",
    "quiet",
    metavar="22:00-07:00",
    help="Quiet hours, such as 22:00-07:00, or none. Notifications are held until they end.",
)
@click.option(
    "--digest",
    metavar="15m|08:00",
    help="Batch notifications into one message per interval (15m) or per day; none disables "
    "batching.",
)
@click.option(
    "--timezone",
    help="Time zone for --quiet-hours and --digest, such as Europe/Berlin.  [default: UTC]",
)
@click.option(
    "--urgent", metavar="KIND,…", help="Events that bypass --quiet-hours and --digest, or none."
)
@client_options()
def set_channel(
    *,
    name: str,
    address: str,
    rules: str | None,
    quiet: str | None,
    digest: str | None,
    timezone: str | None,
    urgent: str | None,
) -> None:
    """Create or update a notification channel.

    ADDRESS is https://… for a webhook, slack://… or mailto:…, or
    openlineage+https://… for a data catalog.

    \b
    Examples:
      titan channels set ops https://alerts.example.org --quiet-hours 22:00-07:00
    """
    try:
        on = None if rules is None else read_rules(rules)
    except ValueError as error:
        raise UserError(f"--on: {error}") from None
    kinds = None if urgent is None else [one.strip() for one in _or_none(urgent).split(",") if one]

    delays = None if on is None else {kind: delay_ms / 1000 for kind, delay_ms in on.items()}
    made = ask.run(
        lambda client: client.channels.set(
            name,
            address,
            on=delays,
            quiet_hours=_or_none(quiet),
            digest=_or_none(digest),
            timezone=timezone,
            urgent=kinds,
        )
    )
    events = _events(made) or "what pipelines ask for"
    if made.quiet or made.digest:
        events += f" ({written_pace(made.quiet, made.digest, made.timezone, made.urgent)})"
    output.say(
        f"{name} is set, and is told of {events}; test it: titan channels test {name}{output.here()}"
    )


def _events(channel: ChannelView) -> str:
    return LINEAGE if is_catalog(channel.address) else written_rules(channel.on)


_Given = TypeVar("_Given", str, str | None)


def _or_none(text: _Given) -> _Given:
    """What people call none has no letters elsewhere."""
    return "" if text == "none" else text


@channels.command("list")
@client_options(json=True)
def list_channels() -> None:
    """List channels with their events and last delivery."""
    found = verbs.selected("channels list", ask.run(lambda client: client.channels.list()))
    if output.wants_json():
        output.print_json(msgspec.to_builtins(found))
        return
    output.print_table(
        ("name", "address", "on", "when", "last sent", "waiting", "problem"),
        [
            (
                one.name,
                one.address,
                _events(one) or "set by pipelines",
                written_pace(one.quiet, one.digest, one.timezone, one.urgent),
                output.ago(one.told_ms) if one.told_ms else "never",
                str(one.waiting),
                output.last_error(one.problem, error=one.last_error, at_ms=one.last_error_ms),
            )
            for one in found
        ],
        empty="no notification channels; add one: titan channels set NAME https://…",
    )


@channels.command()
@click.argument("name", default="")
@click.option(
    "--limit",
    type=click.IntRange(1, 1000),
    default=20,
    show_default=True,
    help="Maximum number of notifications to list.",
)
@client_options(json=True)
def messages(*, name: str, limit: int) -> None:
    """List sent and pending notifications, newest first.

    Pass NAME to show only one channel.
    """
    found = ask.run(lambda client: client.channels.messages(name, limit=limit, **verbs.filters()))
    if name and not found:
        verbs.warn_if_missing("channel", name, lambda client: client.channels.get(name))
    if output.wants_json():
        output.print_json(msgspec.to_builtins(found))
        return
    output.print_table(
        ("when", "to", "kind", "about", "message", "response"),
        [
            (
                output.ago(one.at_ms),
                one.channel,
                f"{one.kind}, resolved" if one.over and one.kind != LINEAGE else one.kind,
                f"{one.run}/{one.job}".strip("/") or one.name,
                one.what if one.count == 1 else f"latest of {one.count:,} runs: {one.what}",
                _delivery(one),
            )
            for one in found
        ],
        empty="no messages",
    )


def _delivery(notice: NoticeView) -> str:
    if notice.settled_ms:
        return notice.problem or notice.answer
    if notice.held_until_ms > time.time() * 1000:
        return f"held for {output.left(notice.held_until_ms)}"
    return f"retrying: {notice.problem}" if notice.problem else "pending"


@channels.command("delete")
@click.argument("name")
@client_options()
def remove(*, name: str) -> None:
    """Delete a channel and its pending notifications."""
    ask.run(lambda client: client.channels.delete(name))
    output.say(f"channel {name} is deleted")


@channels.command("test")
@click.argument("name")
@client_options(json=True)
def try_channel(*, name: str) -> None:
    """Send a test notification and print the response."""
    sent = ask.run(lambda client: client.channels.test(name))
    if output.wants_json():
        output.print_json(msgspec.to_builtins(sent))
    elif not sent.problem:
        output.say(f"delivered to {name}: {sent.answer}")
    if sent.problem:
        raise TitanError(f"delivery to {name} failed: {sent.problem}")
