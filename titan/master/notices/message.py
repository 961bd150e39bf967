"""A notice in words: what has happened, to whom it belongs, where to look, and what to type next.

Pure: the same notice gives the same message, whoever sends it.
"""

from __future__ import annotations

import hashlib
import shlex
from collections import Counter
from collections.abc import Callable, Sequence
from datetime import datetime
from typing import Final, Protocol, TypeAlias
from urllib.parse import quote
from zoneinfo import ZoneInfo

import msgspec

from titan.api.channels import NoticeView
from titan.ids import DEFAULT_NAMESPACE
from titan.limits import DIGEST_SHOWN_MAX
from titan.spec import notify as kinds
from titan.spec.cron import zone_of
from titan.spec.namespaces import as_option, in_address

DIGEST: Final = "digest"  # the kind of a message that has gathered others


class Message(msgspec.Struct, frozen=True, kw_only=True):
    """One message, as web hooks get it. `text` says all of it; `next` is a command."""

    id: str  # the same each time that it is sent
    kind: str
    over: bool
    title: str
    text: str
    at_ms: int
    to: str  # the channel; services like Slack's would take a field of that name for one of their own
    what: str
    run: str
    name: str
    job: str
    owner: str
    link: str
    next: str
    messages: tuple[Message, ...] = ()  # of a digest: all that it has gathered
    namespace: str = DEFAULT_NAMESPACE
    restored: bool = False  # from a restored cluster, which may be a drill
    count: int = 1  # above 1 in a summary, whose other fields describe its latest run

    @property
    def body(self) -> str:
        """The text below the title, for what shows that by itself."""
        return self.text.removeprefix(self.title).lstrip("\n")


def compose(notice: NoticeView, *, pages: str = "", is_unrecovered: bool = False) -> Message:
    """`pages`: the address of the dashboard with a slash at its end, "" when nobody knows it."""
    title = _title(notice, is_unrecovered=is_unrecovered)
    if notice.count > 1 and notice.over and not is_unrecovered:
        title = f"{notice.count:,} runs of {notice.name} have recovered"  # Others may not have.
    elif notice.count > 1:
        title += f" ({notice.count:,} runs)"
    command = "" if notice.over else _COMMANDS[notice.kind](notice) + as_option(notice.namespace)
    link = "" if not pages else f"{pages}runs/{notice.run}" if notice.run else pages
    if notice.is_trigger and not notice.over:
        command = f"titan triggers get {shlex.quote(notice.name)}{as_option(notice.namespace)}"
        link = pages and f"{pages}triggers/{quote(notice.name, safe='')}"
    link = link and in_address(link, notice.namespace)
    about = f"run {notice.run}" if notice.run else ""
    if notice.count > 1:
        about = f"latest {about}"
    owner = f"owner {notice.owner}" if notice.owner else ""
    lines = (title, notice.what, ", ".join(filter(None, (about, owner))), link, command)
    return Message(
        id=notice.id,
        kind=notice.kind,
        over=notice.over,
        title=title,
        text="\n".join(filter(None, lines)),
        at_ms=notice.at_ms,
        to=notice.channel,
        what=notice.what,
        run=notice.run,
        name=notice.name,
        job=notice.job,
        owner=notice.owner,
        link=link,
        namespace=notice.namespace,
        next=command,
        count=notice.count,
    )


def _title(notice: NoticeView, *, is_unrecovered: bool) -> str:
    if notice.over and not is_unrecovered:
        return _ENDS[notice.kind](notice)
    began = _BEGINNINGS[notice.kind](notice)
    if notice.is_trigger:
        began = f"Trigger {notice.name} failed"
    elif notice.over and notice.kind == kinds.FAILED and notice.run and not notice.job:
        began = f"{notice.name} did not start"  # the run is a later one
    return f"Alert closed, no recovery seen: {began}" if notice.over else began


def gathered(messages: Sequence[Message], *, timezone: str = "") -> Message:
    """One message for all of them, oldest first; one alone stays as it is. Times are those of the zone."""
    first, last = messages[0], messages[-1]
    if len(messages) == 1:
        return first
    counts = Counter[str]()
    for message in messages:
        counts[f"{message.kind}, over" if message.over else message.kind] += message.count
    title = f"{len(messages)} messages: {'; '.join(f'{n} {kind}' for kind, n in counts.items())}"
    zone = zone_of(timezone or "UTC")
    shown = [_entry(one, zone) for one in messages[:DIGEST_SHOWN_MAX]]
    command = f"titan channels messages {first.to}{as_option(first.namespace)}"
    if len(messages) > len(shown):
        shown.append(f"and {len(messages) - len(shown)} more: {command}")
    return Message(
        id=f"{first.id}-{last.id.rpartition('-')[2]}",
        kind=DIGEST,
        over=False,
        title=title,
        text="\n\n".join((title, *shown)),
        at_ms=last.at_ms,
        to=first.to,
        what="",
        run="",
        name="",
        job="",
        owner="",
        link="",
        namespace=first.namespace,
        next=command,
        messages=tuple(messages),
    )


def of_a_copy(message: Message, *, master: str) -> Message:
    """The message, marked as one of the restored cluster that `master` leads."""
    title = f"[restored copy] {message.title}"
    command = f"titan channels set {message.to}{as_option(message.namespace)}"
    origin = (
        f"Sent by the restored cluster at {master}. If it has replaced the original, "
        f"remove this mark there: {command}"
    )
    return msgspec.structs.replace(
        message,
        title=title,
        text="\n".join(filter(None, (title, message.body, origin))),
        restored=True,
        messages=tuple(of_a_copy(one, master=master) for one in message.messages),
    )


def alert_key(message: Message) -> str:
    """Return what the messages about the beginning and the end of one alert have in common."""
    if message.kind == kinds.FAILED:  # A later run of the pipeline ends it.
        about = message.name
    elif message.kind in (kinds.LATE, kinds.WAITING, kinds.DEADLOCK):
        about = f"{message.run}/{message.job}"
    else:
        about = message.what.partition(": ")[0]
    cluster = message.id.rsplit("-", 2)[0]
    parts = (cluster, message.restored, message.namespace, message.kind, about)
    return hashlib.sha256(msgspec.json.encode(parts)).hexdigest()


def _entry(message: Message, zone: ZoneInfo) -> str:
    at = datetime.fromtimestamp(message.at_ms / 1000, zone)
    return f"{at:%a %H:%M} {message.text}"


def _subject(notice: NoticeView) -> str:
    """What an alert of the cluster is about. Its text is that, then the cause."""
    return notice.what.partition(": ")[0]


def _sentence(text: str) -> str:
    return text[:1].upper() + text[1:]


_Words = Callable[[NoticeView], str]
_BEGINNINGS: Final[dict[str, _Words]] = {
    kinds.FAILED: lambda one: (
        f"{one.name} failed at {one.job}" if one.run else f"{one.name} did not start"
    ),
    kinds.LATE: lambda one: f"{one.name} is late",
    kinds.WAITING: lambda one: f"{one.name} is waiting for approval at {one.job}",
    kinds.NO_WORKER: lambda _: "Jobs are waiting for a matching worker",
    kinds.MASTER_DOWN: lambda one: f"Master {_subject(one)} is down",
    kinds.DISK_FULL: lambda one: f"Disk {_subject(one)} is nearly full",
    kinds.CERTIFICATE: lambda one: f"The certificate {_subject(one)} is about to expire",
    kinds.STORAGE: lambda one: f"The {_subject(one)} is nearly used up",
    kinds.BACKUP: lambda _: "Backups are failing",
    kinds.DEADLOCK: lambda _: "Jobs are deadlocked",
    kinds.SERVICE: lambda one: f"Service {_subject(one)} is failing",
    kinds.PROBLEM: lambda one: f"{_sentence(_subject(one))} needs attention",
    kinds.BACKLOG: lambda one: f"Calls are backing up: {_subject(one)}",
    kinds.TEST: lambda one: f"Test notification for {one.channel}",
}
_ENDS: Final[dict[str, _Words]] = {
    kinds.FAILED: lambda one: f"{one.name} has recovered",
    kinds.LATE: lambda one: f"{one.name} finished late",
    kinds.WAITING: lambda one: f"{one.name} is no longer waiting at {one.job}",
    kinds.NO_WORKER: lambda _: "Jobs are no longer waiting for a matching worker",
    kinds.MASTER_DOWN: lambda one: f"Master {_subject(one)} is back",
    kinds.DISK_FULL: lambda one: f"Disk {_subject(one)} has space again",
    kinds.CERTIFICATE: lambda one: f"The certificate {_subject(one)} was renewed",
    kinds.STORAGE: lambda one: f"The {_subject(one)} has room again",
    kinds.BACKUP: lambda _: "Backups have recovered",
    kinds.BACKLOG: lambda one: f"The backlog is no longer reported: {_subject(one)}",
    kinds.DEADLOCK: lambda _: "The deadlock has ended",
    kinds.SERVICE: lambda one: f"Service {_subject(one)} is no longer failing",
    kinds.PROBLEM: lambda one: f"{_sentence(_subject(one))} is no longer listed as a problem",
}
_COMMANDS: Final[dict[str, _Words]] = {
    kinds.FAILED: lambda one: (
        f"titan logs {one.run} {one.job}" if one.run else f"titan schedules get {one.name}"
    ),
    kinds.LATE: lambda one: f"titan status {one.run}",
    kinds.WAITING: lambda one: f"titan approve {one.run} {one.job}",
    kinds.NO_WORKER: lambda one: f"titan why {one.run} {one.job}",
    **dict.fromkeys(
        (kinds.MASTER_DOWN, kinds.DISK_FULL, kinds.CERTIFICATE), lambda _: "titan doctor"
    ),
    kinds.DEADLOCK: lambda one: f"titan status {one.run}",
    kinds.SERVICE: lambda one: f"titan status {one.run}",
    kinds.PROBLEM: lambda _: "titan status",
    kinds.STORAGE: lambda _: "titan cluster storage",
    kinds.BACKUP: lambda _: "titan cluster backups get",
    kinds.BACKLOG: lambda _: "titan tasks",
    kinds.TEST: lambda _: "titan channels list",
}


Fill: TypeAlias = Callable[[str], str]  # puts secrets into a text that refers to them


class Carrier(Protocol):
    """Brings messages to addresses of some schemes."""

    async def send(self, address: str, message: Message, *, fill: Fill) -> str:
        """Try once; what the other side said. Raises `DeliveryError`."""
