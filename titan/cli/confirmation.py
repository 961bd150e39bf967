"""Asking before a command does what cannot be undone."""

from __future__ import annotations

import sys
from collections.abc import Sequence

import click

from titan.cli import output
from titan.errors import UserError

yes_option = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")


def confirm(effect: str, *, yes: bool) -> None:
    """Ask on a terminal; elsewhere raise `UserError`. `effect` continues "This"."""
    if yes:
        return
    if not sys.stdin.isatty():
        raise UserError(f"this {effect}", hint="pass --yes to confirm")
    click.confirm(f"This {effect}. Continue?", abort=True, err=True)


def confirm_all(effects: Sequence[str]) -> None:
    """The same for the sentences of a plan."""
    if not sys.stdin.isatty():
        raise UserError("\n".join(effects), hint="pass --yes to confirm")
    output.say("\n".join(effects), err=True)
    click.confirm("Continue?", abort=True, err=True)
