"""`titan secrets`: what jobs get by name and nobody reads back."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import click

from titan.api.nouns.secrets import Secrets
from titan.api.secrets import SecretView
from titan.cli import ask, output
from titan.cli.derived import VerbCall, is_dry_run, shows, takes
from titan.cli.groups import Group
from titan.cli.operate import recovery_key
from titan.errors import TitanError, UserError
from titan.files.text_files import read_stream
from titan.limits import SECRET_BYTES_MAX, SECRET_BYTES_MIN
from titan.spec.secrets import why_not_name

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


@takes(secrets, Secrets.set, json=False)
@click.option("--from-file", "file", type=click.Path(dir_okay=False, path_type=Path),
              help="Read the value from a text file, including a final newline.")  # fmt: skip
@click.option("--keep-value", is_flag=True, help="Change only the restriction.")
def set_secret(call: VerbCall[SecretView], *, file: Path | None, keep_value: bool) -> None:
    """Prompts for the value, or reads it from a pipe or file.

    \b
    Examples:
      titan secrets set API_KEY --from-file key.txt --pipeline 'etl-*'
    """
    if problem := why_not_name(name := call["name"]):
        raise UserError(problem)
    if keep_value and file is not None:
        raise click.UsageError("specify either --keep-value or --from-file")
    value = None if keep_value or is_dry_run() else _value(name, file)

    async def work(client: AsyncClient) -> Sequence[str]:
        await call.write(client, value=value)
        with suppress(TitanError):  # it is set, whether or not it can be listed
            return (await client.secrets.get(name)).allowed
        return call["pipelines"] or ()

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


@shows(secrets, Secrets.list, get=Secrets.get)
def list_secrets(found: list[SecretView]) -> None:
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


@takes(secrets, Secrets.delete)
def remove(call: VerbCall[None]) -> None:
    name = call["name"]

    async def work(client: AsyncClient) -> list[str]:
        known = await client.secrets.list()
        await call.run(client)
        return [use for one in known if one.name == name for use in one.needed_by]

    uses = ask.run(work)
    output.report(f"secret {name} is deleted", name=name, deleted=True)
    if uses:
        output.say(f"warning: these fail until you set it again: {', '.join(uses)}", err=True)


@takes(secrets, Secrets.rotate)
def rotate(call: VerbCall[int]) -> None:
    count = call()
    output.report(f"{output.counted(count, 'secret')} re-encrypted with a new key", rotated=count)
    recovery_key.warn_of_rotation()
