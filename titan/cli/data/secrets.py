"""`titan secrets`: what jobs get by name and nobody reads back."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import click
import msgspec

from titan.api.secrets import SecretView
from titan.cli import ask, output
from titan.cli.groups import Group
from titan.cli.operate import recovery_key
from titan.cli.options import json_option, masters_option
from titan.errors import UserError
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
@click.option("--for", "patterns", multiple=True, metavar="PATTERN",
              help="Restrict the secret to pipelines that match a pattern, such as 'etl-*'; "
              "may be repeated.")  # fmt: skip
@masters_option()
def set_secret(
    *, name: str, file: Path | None, patterns: tuple[str, ...], masters: ask.Masters
) -> None:
    """Create or update a secret.

    Prompts for the value, or reads it from a pipe or file.

    \b
    Examples:
      titan secrets set API_KEY --from-file key.txt --for 'etl-*'
    """
    if problem := why_not_name(name):
        raise UserError(problem)
    value = _value(name, file)
    if problem := why_not_value(value):
        raise UserError(problem)

    async def work(client: AsyncClient) -> None:
        await client.set_secret(name, value, pipelines=patterns or None)

    ask.run(masters, work)
    output.say(f"{name} is set; jobs with `secrets: [{name}]` receive it as ${name}")
    if len(value.encode()) < SECRET_BYTES_MIN:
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
    return read_stream(source, bytes_max=4 * (SECRET_BYTES_MAX + 3))  # UTF-32, mark and CRLF


@secrets.command("list")
@masters_option()
@json_option()
def list_secrets(*, masters: ask.Masters, as_json: bool) -> None:
    """List secrets with their scope, author and last use."""

    async def work(client: AsyncClient) -> list[SecretView]:
        return await client.list_secrets()

    found = ask.run(masters, work)
    if as_json:
        output.print_json(msgspec.to_builtins(found))
        return
    output.print_table(
        ("name", "for", "set", "by", "last used", "in"),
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


@secrets.command()
@click.argument("name")
@masters_option()
def remove(*, name: str, masters: ask.Masters) -> None:
    """Delete a secret.

    Jobs that request it fail before they start.
    """

    async def work(client: AsyncClient) -> None:
        await client.delete_secret(name)

    ask.run(masters, work)
    output.say(f"{name} is removed")


@secrets.command()
@masters_option()
def rotate(*, masters: ask.Masters) -> None:
    """Re-encrypt all secrets with a new key.

    Their values do not change.
    """

    async def work(client: AsyncClient) -> int:
        return await client.rotate_secrets()

    count = ask.run(masters, work)
    output.say(f"{count} secret{'' if count == 1 else 's'} re-encrypted with a new key")
    recovery_key.warn(masters, after_rotation=True)
