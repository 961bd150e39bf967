"""Corrects the attention list for calls that would fail again, because their inputs need a repair too."""

from __future__ import annotations

import asyncio
import shlex
from contextlib import suppress
from itertools import dropwhile

from msgspec.structs import replace

from titan import limits
from titan.api.attention import Attention, AttentionItem, AttentionKind
from titan.master.history.failed_inputs import Advice
from titan.master.history.reading import Reading
from titan.master.history.store import SegmentStore


async def with_inputs_first(store: SegmentStore, found: Attention) -> Attention:
    """List such calls after the other failures, with a command that includes their inputs."""
    items = list(found.items)
    places = [at for at, item in enumerate(items) if item.kind == AttentionKind.FAILURE.value]
    corrected: dict[int, AttentionItem] = {}
    with suppress(TimeoutError):
        async with asyncio.timeout(limits.INPUT_ADVICE_S):
            for at in places:
                if advice := await Reading(store, items[at].namespace).input_advice(items[at].run):
                    corrected[at] = _advised(items[at], advice)
    failures = [items[at] for at in places if at not in corrected] + [*reversed(corrected.values())]
    for at, item in zip(places, failures, strict=True):
        items[at] = item
    return replace(found, items=items)


def _advised(item: AttentionItem, advice: Advice) -> AttentionItem:
    command = ("repair", *advice.runs) if advice.runs else ("tasks", "get", item.subject)
    where = dropwhile(lambda word: word != "--namespace", shlex.split(item.command))
    cause = f"{advice.text}: {item.cause.removeprefix(f'{item.job}: ')}"
    if len(cause) > limits.ATTENTION_CAUSE_CHARS_MAX:
        cause = cause[: limits.ATTENTION_CAUSE_CHARS_MAX - 1] + "…"
    return replace(item, cause=cause, command=shlex.join(("titan", *command, *where)))
