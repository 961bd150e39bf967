"""`titan channels`: where people are told that something needs them."""

from __future__ import annotations

import time

import click
import msgspec

from titan.api.channels import ChannelView, NoticeView
from titan.api.nouns.channels import Channels
from titan.cli import output, verbs
from titan.cli.derived import VerbCall, add_plain_commands, reports, shows, takes
from titan.cli.groups import Group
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


@takes(channels, Channels.set, json=False, on=None, urgent=None, quiet_hours={"metavar": "22:00-07:00"},
       digest={"type": str, "metavar": "15m|08:00"})  # fmt: skip
@click.option("--on", "rules", metavar="KIND,…",
              help=f"Cluster-wide events to notify about: {', '.join(KINDS)}, or none. Add a "
              "delay with late=30m.  [default: all but late and backlog]")  # fmt: skip
@click.option(
    "--urgent", metavar="KIND,…", help="Events that bypass --quiet-hours and --digest, or none."
)
def set_channel(call: VerbCall[ChannelView], *, rules: str | None, urgent: str | None) -> None:
    """
    \b
    Examples:
      titan channels set ops https://alerts.example.org --quiet-hours 22:00-07:00
    """
    try:
        on = None if rules is None else read_rules(rules)
    except ValueError as error:
        raise UserError(f"--on: {error}") from None
    words = "" if urgent == "none" else urgent
    kinds = None if words is None else [kind.strip() for kind in words.split(",") if kind]
    delays = None if on is None else {kind: delay_ms / 1000 for kind, delay_ms in on.items()}
    name, made = call["name"], call(on=delays, urgent=kinds)
    events = _events(made) or "what pipelines ask for"
    if made.quiet or made.digest:
        events += f" ({written_pace(made.quiet, made.digest, made.timezone, made.urgent)})"
    output.say(
        f"{name} is set, and is told of {events}; test it: titan channels test {name}{output.here()}"
    )


def _events(channel: ChannelView) -> str:
    return LINEAGE if is_catalog(channel.address) else written_rules(channel.on)


@shows(channels, Channels.list, get=Channels.get)
def list_channels(found: list[ChannelView]) -> None:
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


@takes(channels, Channels.messages, limit={"default": 20})
def messages(call: VerbCall[list[NoticeView]]) -> None:
    name, found = call["name"], call()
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


@reports(channels, Channels.test)
def try_channel(sent: NoticeView, *, name: str) -> None:
    """It prints the response."""
    if output.wants_json():
        output.print_json(msgspec.to_builtins(sent))
    elif not sent.problem:
        output.say(f"delivered to {name}: {sent.answer}")
    if sent.problem:
        raise TitanError(f"delivery to {name} failed: {sent.problem}")


add_plain_commands(channels, Channels)
