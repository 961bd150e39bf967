"""`titan help`: a command's `--help`, or the list of all commands."""

from __future__ import annotations

from typing import Final

import click

from titan.cli import output
from titan.cli.groups import Group

_GRAMMAR: Final = (
    "Commands are `titan NOUN VERB`. A noun alone lists, and a verb alone acts on a run or job.",
    "RUN is a run ID, its start or last six characters, or a pipeline's name. Refer to a job as "
    "RUN JOB, RUN/JOB, or just JOB for the latest run that has it.",
    "Write durations as 90s, 10m or 7d, and sizes as 512MiB or 4GiB.",
    "Configuration comes from options and environment variables: TITAN_MASTERS selects the cluster "
    "and TITAN_NAMESPACE the namespace. `titan --version` prints the version.",
)


@click.command("help")
@click.argument("command", nargs=-1)
@click.option("--all", "everything", is_flag=True, help="List every command.")
@click.pass_context
def help_command(ctx: click.Context, command: tuple[str, ...], everything: bool) -> None:
    """Show help for a command.

    \b
    Examples:
      titan help cluster restore
      titan help --all
    """
    here = ctx.find_root()
    if everything and not command:
        output.say(_all_commands(here))
        return
    for word in command:
        if not isinstance(here.command, Group):
            break
        found = here.command.named(here, word)
        here = found.context_class(found, info_name=word, parent=here)
    output.say(here.command.get_help(here))


def _all_commands(root: click.Context) -> str:
    from titan.cli.main import ENTRIES, SECTIONS, cli

    formatter, width = root.make_formatter(), max(map(len, ENTRIES))
    formatter.write_usage("titan", "COMMAND [ARGS]...")
    for title, entries in SECTIONS.items():
        rows = []
        for entry in entries:
            rows.append((entry.name.ljust(width), entry.help))
            noun = cli.at(entry.name)
            if isinstance(noun, Group) and len(noun.commands) > 1:
                rows.append(("", f"({', '.join(sorted(noun.commands))})"))
        with formatter.section(title):
            formatter.write_dl(rows)
    for paragraph in _GRAMMAR:
        formatter.write_paragraph()
        formatter.write_text(paragraph)
    return formatter.getvalue().rstrip()
