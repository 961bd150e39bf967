"""`titan cluster inspect`: summarize or compare the files of masters, offline."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click
import msgspec

from titan.cli import output
from titan.cli.options import json_option

if TYPE_CHECKING:
    from titan.master.state.inspection import Comparison, Summary


@click.command()
@click.argument("path", metavar="DIR", type=click.Path(path_type=Path))
@click.option("--diff", "other", metavar="DIR", type=click.Path(path_type=Path),
              help="Compare with another master and name the tables that differ.")  # fmt: skip
@json_option()
def inspect(*, path: Path, other: Path | None, as_json: bool) -> None:
    """Summarize a master's journal and snapshots, offline.

    DIR is a master's data directory or a snapshot file; it is only read. The exit code is 1 if a file is
    damaged or the states differ.

    \b
    titan cluster inspect master-1 --diff master-2
    """
    from titan.master.state import inspection

    found = inspection.summarize(path) if other is None else inspection.compare(path, other)
    if as_json:
        output.print_json(msgspec.to_builtins(found))
    elif isinstance(found, inspection.Summary):
        _show_summary(found)
    else:
        _show_comparison(found)
    if not found.is_clean:
        raise click.exceptions.Exit(1)


def _show_files(summary: Summary) -> None:
    journal = "entries {} to {}".format(*summary.journal) if summary.journal else "none"
    source = summary.replayed_from or "the start of the journal"
    output.say(summary.path)
    output.say(f"  cluster    {summary.cluster_id or 'unknown'}, version {summary.version}")
    output.say(f"  journal    {journal}")
    output.say(f"  snapshots  {', '.join(f'at {one}' for one in summary.snapshots) or 'none'}")
    output.say(f"  state      at entry {summary.index}, from {source}")
    output.say(f"  digest     {summary.digest[:16] or 'unknown'}")
    for problem in summary.problems:
        output.say(f"  problem    {problem}")
    output.say("")


def _show_summary(summary: Summary) -> None:
    _show_files(summary)
    tables = sorted(summary.tables.items(), key=lambda item: -item[1].size_bytes)
    rows = [(name, f"{table.rows:,}", f"{table.size_bytes:,}") for name, table in tables]
    output.print_table(("table", "#rows", "#bytes"), rows, empty="no readable tables")
    if counts := [(tag, f"{count:,}") for tag, count in summary.commands.items()]:
        output.say("")
        output.print_table(("command", "#in journal"), counts, empty="")


def _show_comparison(found: Comparison) -> None:
    _show_files(found.left)
    _show_files(found.right)
    if found.left.cluster_id != found.right.cluster_id:
        output.say("these are different clusters")
    elif found.first_different_entry is not None:
        output.say(
            f"the journals differ from entry {found.first_different_entry}; "
            "this is normal only for entries that were never committed"
        )
    if found.left.index != found.right.index:
        output.say("the files have no entry in common: differences include ordinary changes")
    rows = [
        (name, f"{one.count:,}", ", ".join(one.keys) + (", …" if one.count > len(one.keys) else ""))
        for name, one in found.different_tables.items()
    ]
    if rows:
        output.print_table(("table", "#differing", "keys"), rows, empty="")
    else:
        output.say("no table differs")
    if found.changed_later:
        output.say(
            f"later entries, which only one side has, change: {', '.join(found.changed_later)}"
        )
