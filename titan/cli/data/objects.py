"""`titan objects`: the keyed objects of classes."""

from __future__ import annotations

import click

from titan.api.keyed_objects import ObjectView
from titan.api.nouns.objects import Objects
from titan.cli import output
from titan.cli.derived import reports, shows
from titan.cli.groups import Group
from titan.spec.byte_sizes import format_size


@click.group(cls=Group)
def objects() -> None:
    """List and close the keyed objects of classes.

    \b
    Examples:
      titan objects list
      titan objects close Account/ada --yes
    """


@shows(objects, Objects.list)
def list_objects(found: list[ObjectView]) -> None:
    rows = [
        (
            one.name,
            one.worker_name or one.worker or "-",
            "-" if one.state_bytes is None else format_size(one.state_bytes),
            "running" if one.is_running else f"{output.ago(one.called_ms)} ago",
            f"{one.run}/{one.job}",
        )
        for one in found
    ]
    output.print_table(
        ("name", "worker", "#state", "called", "last call"), rows, empty="no objects"
    )


@reports(objects, Objects.close)
def close(_done: None, *, name: str) -> None:
    output.report(f"closed {name}", name=name, closed=True)
