"""`titan secrets`: what jobs get by name and nobody reads back."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import click
import msgspec

from titan.cli import ask, output, verbs
from titan.cli.groups import Group
from titan.cli.operate import recovery_key
from titan.cli.options import client_options
from titan.errors import TitanError, UserError
from titan.files.text_files import read_stream
from titan.limits import SECRET_BYTES_MAX, SECRET_BYTES_MIN
from titan.spec.secrets import why_not_name, why_not_value

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


@click.group(cls=Group)
def secrets() -> None:
    """Manage secrets for jobs.

    Jobs request secrets by name and receive them as environment variables. You cannot read a
    value back.

    \b
    Examples:
      titan secrets set DB_PASSWORD
    """


@secrets.command("set")
@click.argument("name")
@click.option("--from-file", "file", type=click.Path(dir_okay=False, path_type=Path),
              help="Read the value from a text file, including a final newline.")  # fmt: skip
@click.option("--pipeline", "patterns", multiple=True, metavar="PATTERN",
              help="Restrict the secret to pipelines that match a pattern, such as 'etl-*'; "
              "may be repeated.")  # fmt: skip
@click.option("--keep-value", is_flag=True, help="Change only the restriction.")
@client_options()
def set_secret(
    *, name: str, file: Path | None, patterns: tuple[str, ...], keep_value: bool
) -> None:
    """Create or update a secret.

    Prompts for the value, or reads it from a pipe or file.

    \b
    Examples:
      titan secrets set API_KEY --from-file key.txt --pipeline 'etl-*'
    """
    if problem := why_not_name(name):
        raise UserError(problem)
    if keep_value and file is not None:
        raise click.UsageError("specify either --keep-value or --from-file")
    value = None if keep_value else _value(name, file)
    if value is not None and (problem := why_not_value(value)):
        raise UserError(problem)

    async def work(client: AsyncClient) -> Sequence[str]:
        await client.secrets._put(name, value, allowed=patterns or None)
        with suppress(TitanError):  # it is set, whether or not it can be listed
            return (await client.secrets.get(name)).allowed
        return patterns

    allowed = ask.run(work)
    only = f", only for the pipelines {', '.join(allowed)}" if allowed else ""
    output.say(f"{name} is set{only}; jobs with `secrets: [{name}]` receive it as ${name}")
    if value is not None and len(value.encode()) < SECRET_BYTES_MIN:
        output.say("the value is too short to be masked in logs", err=True)


def _value(name: str, file: Path | None) -> str:
    if file is not None:
        with file.open("rb") as source:
            return _text(source)
    if sys.stdin.isatty():
        return str(
            click.prompt(
                f"Value of {name}", hide_input=True, confirmation_prompt="Repeat to confirm"
            )
        )
    text = _text(sys.stdin.buffer)
    return text.removesuffix("\n").removesuffix("\r")


def _text(source: BinaryIO) -> str:
    return read_stream(source, bytes_max=2 * (SECRET_BYTES_MAX + 3))  # UTF-16, mark and CRLF


@secrets.command("list")
@client_options(json=True)
def list_secrets() -> None:
    """List secrets with their scope, author and last use."""
    found = verbs.selected("secrets list", ask.run(lambda client: client.secrets.list()))
    if output.wants_json():
        output.print_json(msgspec.to_builtins(found))
        return
    output.print_table(
        ("name", "pipelines", "set", "by", "last used", "in"),
        [
            (
                one.name,
                ", ".join(one.allowed) or "all",
                output.ago(one.set_ms),
                one.set_by,
                output.ago(one.used_ms) if one.used_ms else "never",
                one.used_by,
            )
            for one in found
        ],
        empty="no secrets; add one: titan secrets set NAME",
    )


@secrets.command("delete")
@click.argument("name")
@client_options()
def remove(*, name: str) -> None:
    """Delete a secret.

    Jobs that request it fail before they start.
    """

    async def work(client: AsyncClient) -> list[str]:
        known = await client.secrets.list()
        await client.secrets.delete(name)
        return [use for one in known if one.name == name for use in one.needed_by]

    uses = ask.run(work)
    output.say(f"secret {name} is deleted")
    if uses:
        output.say(f"warning: these fail until you set it again: {', '.join(uses)}", err=True)


@secrets.command()
@client_options(json=True)
def rotate() -> None:
    """Re-encrypt all secrets with a new key.

    Their values do not change.
    """
    count = ask.run(lambda client: client.secrets.rotate())
    output.report(f"{output.counted(count, 'secret')} re-encrypted with a new key", rotated=count)
    recovery_key.warn_of_rotation()
