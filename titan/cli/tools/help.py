"""`titan help`: what `--help` says, for those who type it as a word."""

from __future__ import annotations

import click

from titan.cli import output


@click.command("help")
@click.argument("command", nargs=-1)
@click.pass_context
def help_command(ctx: click.Context, command: tuple[str, ...]) -> None:
    """Show help for a command.

    \b
    Examples:
      titan help cluster restore
    """
    here = ctx.find_root()
    for word in command:
        if not isinstance(here.command, click.Group):
            break
        name, found, _ = here.command.resolve_command(here, [word])
        assert found is not None
        here = click.Context(found, info_name=name, parent=here)
    output.say(here.command.get_help(here))
