"""`titan doctor`: what is wrong on this machine and with its cluster, and what to do about it."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from titan.api.printed import as_printed
from titan.api.shown import shown_feature
from titan.cli import ask, output
from titan.cli.options import client_options

if TYPE_CHECKING:
    from titan.cli.checkup.findings import Finding

FOUND_WRONG: Final = 1  # the exit code
_WIDTH: Final = 7  # of "wrong", and a little


@click.command()
@client_options(json=True)
@click.option("--data", "folders", multiple=True, metavar="DIR",
              type=click.Path(exists=True, file_okay=False, path_type=Path),
              help="Data directory of a master or worker; may be repeated.  [default: those of "
              "local processes]")  # fmt: skip
@click.option("--container-engine", "engine", default="", metavar="COMMAND",
              help="Container engine to check, or none.  [default: that of local workers]")  # fmt: skip
def doctor(*, folders: tuple[Path, ...], engine: str) -> None:
    """Run troubleshooting checks and suggest fixes.

    Checks this machine and the cluster, and exits with 1 if it finds a problem. Run it as the
    master's or worker's Unix user, or as root.

    \b
    Examples:
      titan doctor --data /var/lib/titan-node
    """
    findings = _look(folders, engine)
    if output.wants_json():
        output.print_json([as_printed(one) for one in findings])
    else:
        _print(findings)
    if any(one.state == "wrong" for one in findings):
        raise click.exceptions.Exit(FOUND_WRONG)


def _look(folders: tuple[Path, ...], engine: str) -> list[Finding]:
    from titan.cli.checkup import job_users, machine, services
    from titan.cli.checkup import masters as cluster
    from titan.cli.checkup.findings import OK, Finding
    from titan.cli.checkup.processes import MASTER, WORKER, Process, members, running
    from titan.sdk.transport.discovery import chosen_masters, first_masters

    processes = list(running())
    if folders:
        known = {one.data.resolve(): one for one in processes}
        processes = [
            known.get(folder.resolve())
            or Process(WORKER if (folder / "worker-id").exists() else MASTER, folder)
            for folder in folders
        ]
    addresses = ask.given_masters() or first_masters(None)
    is_chosen = ask.given_masters() or (chosen_masters() and not folders)
    if not is_chosen and (started := [one for one in processes if one.masters]):
        first = (members(started, addresses) or started)[0]
        own = started if folders else members(started, (*first.masters, *first.peers))
        addresses = tuple(address for one in own for address in one.masters)
    report = asyncio.run(cluster.look(addresses, here=processes, are_members=bool(folders)))
    found = [
        *machine.look(
            report.processes, engine=engine, listed={one.about for one in report.findings}
        ),
        *job_users.look(report.processes),
        *services.look(report.masters if ask.given_masters() else ()),
    ]
    if others := len(processes) - len(report.processes):
        found.append(
            Finding(
                "processes of other clusters",
                OK,
                f"{others}, not checked; see --masters and --data",
            )
        )
    return found + report.findings


def _print(findings: list[Finding]) -> None:
    for one in findings:
        pad = " " * (_WIDTH - len(one.state))
        output.say(output.styled(one.state), f"{pad}{shown_feature(one.about)}: {one.found}")
        if one.remedy:
            output.say(" " * _WIDTH + one.remedy)
    wrong = sum(one.state == "wrong" for one in findings)
    notes = sum(one.state == "note" for one in findings)
    summary = f"problems found: {wrong}" if wrong else "no problems found"
    output.say("")
    output.say(f"{summary}, notes to review: {notes}" if notes else summary)
