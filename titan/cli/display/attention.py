"""The list of what needs attention, as `titan status` and `titan top` show it."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from titan.cli import output
from titan.cli.text import Styled, Text

if TYPE_CHECKING:
    from titan.api.attention import Attention, AttentionItem

_SHOWN_PER_KIND: Final = 5
_WAITING: Final = ("approval", "budget", "no_worker")


def title(found: Attention) -> Text:
    """The heading, with the number of items."""
    if not found.total:
        return Styled("Nothing needs attention", "dim")
    return Styled(f"Needs attention ({found.total})", "bold")


def label(item: AttentionItem) -> Styled:
    """The item's kind."""
    return Styled(item.kind.replace("_", " "), "yellow" if item.kind in _WAITING else "bold red")


def subject(item: AttentionItem) -> str:
    """What the item is about, with its namespace unless that is the current one."""
    count = f" ×{item.count}" if item.count > 1 else ""
    where = "" if item.namespace == output.namespace() else f" [{item.namespace}]"
    return item.subject + count + where


def age(item: AttentionItem) -> str:
    """How long it has needed attention."""
    return output.ago(item.since_ms) if item.since_ms else "-"


def by_turns(found: Attention) -> list[AttentionItem]:
    """The first item of every kind, then the second: the order in which to fill limited room."""
    places: Counter[str] = Counter()
    ranked = []
    for item in found.items:
        ranked.append((places[item.kind], item))
        places[item.kind] += 1
    return [item for _, item in sorted(ranked, key=lambda pair: pair[0])]


def print_attention(found: Attention) -> None:
    """A few items of each kind. Commands get a line of their own, so that they can be copied."""
    output.say(title(found))
    places: Counter[str] = Counter()
    for item in sorted(found.items, key=lambda one: one.kind in _WAITING):  # failures come first
        places[item.kind] += 1
        if places[item.kind] <= _SHOWN_PER_KIND:
            since = Styled(f" ({age(item)})", "dim") if item.since_ms else ""
            output.say(
                "  ", label(item), " ", Styled(subject(item), "bold"), since, ": ", item.cause
            )
            output.say(Styled(f"    {item.command}", "dim"))
    if more := found.total - sum(min(count, _SHOWN_PER_KIND) for count in places.values()):
        output.say(Styled(f"  and {more} more; see titan status --json", "dim"))
