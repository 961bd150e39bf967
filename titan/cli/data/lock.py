"""`titan locks`: who holds what."""

from __future__ import annotations

import time

import click

from titan.api.coordination import ClaimView, LockView
from titan.api.nouns.locks import Locks
from titan.cli import output
from titan.cli.derived import shows
from titan.cli.groups import Group


@click.group(cls=Group)
def locks() -> None:
    """Show distributed locks and their holders.

    Programs acquire locks through the SDK.

    \b
    Examples:
      titan locks list etl/
    """


@shows(locks, Locks.list, get=Locks.get)
def list_locks(found: list[LockView]) -> None:
    output.print_table(
        ("lock", "#token", "holder", "data", "ends", "#waiting"),
        [_row(one, holder) for one in found for holder in one.holders],
        empty="no lock is held",
    )


def _row(one: LockView, holder: ClaimView) -> tuple[str, ...]:
    return (
        one.name,
        str(holder.token),
        holder.owner or "-",
        holder.data or "-",
        f"in {output.took(time.time_ns() // 1_000_000, holder.due_ms)}",
        str(one.waiting),
    )
