"""Warns of the steps that a command repeats, and of the checkpoints and signals that it discards."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec.structs import replace

from titan.api.repairs import RunRepair, loss_words
from titan.api.steps import CountSteps, StepCounts
from titan.cli import output
from titan.errors import AccessDenied, UserError

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


def warn_of_losses(planned: Sequence[RunRepair | StepCounts]) -> None:
    """Say what a change is about to repeat or discard."""
    if losses := loss_words(planned):
        output.say(f"warning: {losses}", err=True)


async def warn_of_change(client: AsyncClient, query: CountSteps) -> None:
    """The same for edits or a retry. The change itself reports a refusal."""
    with suppress(AccessDenied, UserError):
        warn_of_losses([await client._session.read(replace(query, in_full=True), StepCounts)])
