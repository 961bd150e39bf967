"""Replaces the unsent notices about one pipeline's failed runs with a summary that counts them.

A summary gets a new number. Receivers drop repeated IDs, so a notice must not change once it may have
been sent. For the same reason, the oldest unsent notice of a topic stays as it is.
"""

from __future__ import annotations

from collections import defaultdict

from msgspec.structs import replace

from titan.fsm.kernel.events import NoticeChanged
from titan.fsm.kernel.handlers import Turn
from titan.fsm.state.channels import Notice
from titan.fsm.state.model import State
from titan.limits import NOTICE_BEHIND_MS, NOTICE_FLOOD_MIN
from titan.spec.notify import FAILED


def floods(state: State) -> dict[tuple[str, str], list[Notice]]:
    """Return the unsent notices about failed runs by channel and pipeline, where they are many."""
    topics = defaultdict[tuple[str, str], list[Notice]](list)
    for notice in state.notices.values():
        if not notice.settled_ms and notice.subject.kind == FAILED and notice.subject.job:
            topics[notice.channel, notice.subject.name].append(notice)
    return {topic: unsent for topic, unsent in topics.items() if len(unsent) >= NOTICE_FLOOD_MIN}


def summarize_largest(turn: Turn) -> bool:
    """Make room in a full outbox, and return whether that was possible."""
    largest = max(floods(turn.state).values(), key=len, default=[])
    _summarize(turn, largest)
    return bool(largest)


def summarize_if_behind(turn: Turn, settled: Notice) -> None:
    """Summarize a task's notices if this one was late, unless its channel holds notices on purpose."""
    channel = turn.state.channels.get(settled.channel)
    if channel is None or not settled.subject.is_call:
        return
    is_paced = (channel.quiet or channel.digest) and FAILED not in channel.urgent
    if not is_paced and settled.settled_ms - settled.at_ms >= NOTICE_BEHIND_MS:
        _summarize(turn, floods(turn.state).get((settled.channel, settled.subject.name), []))


def _summarize(turn: Turn, unsent: list[Notice]) -> None:
    """Count failures and their ends separately. The kind that happened last is sent last."""
    state, kinds = turn.state, defaultdict[tuple[bool, bool], list[Notice]](list)
    for notice in unsent[1:]:
        kinds[notice.is_over, notice.is_unrecovered].append(state.notices.pop(notice.number))
    for alike in sorted(kinds.values(), key=lambda alike: alike[-1].number):
        number, count = state.next_notice, sum(notice.count for notice in alike)
        state.next_notice += 1
        state.notices[number] = replace(
            alike[-1], number=number, index=turn.at.index, count=count, problem=""
        )
        turn.events.append(NoticeChanged(alike[-1].channel, number))
