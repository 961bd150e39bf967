"""`titan storage use` and `locations`: where projects, artifacts, checkpoints and logs are stored."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, BinaryIO

import click
import msgspec

from titan.api.objects import StorageLocation
from titan.cli import ask, output
from titan.cli.options import json_option, masters_option
from titan.files import text_files
from titan.spec.byte_sizes import format_size

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


@click.command()
@click.argument("location", metavar="URL|masters")
@click.option("--endpoint", default="", metavar="URL", help="S3-compatible server.  [default: AWS]")
@click.option("--region", default="", metavar="NAME", help="Region.  [default: us-east-1]")
@click.option("--access-key", default="", metavar="ID",
              help="Access key ID.  [default: the masters' AWS credential chain]")  # fmt: skip
@click.option("--secret", default="", metavar="NAME",
              help="Name of the Titan secret that holds the secret access key.")  # fmt: skip
@click.option("--ca-file", type=click.File("rb"), metavar="FILE",
              help="PEM certificates to trust for the endpoint.")  # fmt: skip
@click.option("--min-size", default="0", metavar="SIZE", help="Keep smaller blobs on the masters.")
@click.option("--migrate", is_flag=True, help="Also move existing blobs, in the background.")
@click.option("--adopt", is_flag=True,
              help="After a restore, take over the original cluster's objects.")  # fmt: skip
@masters_option()
@json_option()
@click.pass_obj
def use(
    outer: ask.Masters,
    /,
    *,
    location: str,
    ca_file: BinaryIO | None,
    masters: ask.Masters,
    as_json: bool,
    **options: Any,
) -> None:
    """Store new blobs in an S3 bucket or on the masters.

    Blobs are projects, artifacts, checkpoints, large values and finished logs. Existing blobs stay
    readable where they are.

    \b
    Examples:
      titan storage use s3://acme/titan --access-key ID --secret S3_KEY
      titan storage use masters --migrate
    """
    ca = text_files.decode(ca_file.read(), name="the CA file") if ca_file else ""

    async def work(client: AsyncClient) -> list[StorageLocation]:
        await client.use_storage(location, ca=ca, **options)
        return await client.storage_locations()

    _print(ask.run(masters or outer, work), as_json=as_json)


@click.command()
@masters_option()
@json_option()
@click.pass_obj
def locations(outer: ask.Masters, *, masters: ask.Masters, as_json: bool) -> None:
    """Show where blobs are stored, and the health of buckets."""
    _print(ask.run(masters or outer, lambda client: client.storage_locations()), as_json=as_json)


def _print(found: Sequence[StorageLocation], *, as_json: bool) -> None:
    if as_json:
        output.print_json(msgspec.to_builtins(found))
        return
    rows = [
        (one.location, one.state, str(one.blobs), format_size(one.size_bytes), str(one.moving))
        for one in found
    ]
    output.print_table(("location", "state", "#blobs", "#size", "#to move"), rows, empty="")
    for one in found:
        if one.trouble:
            output.say(f"{one.location}: {one.trouble}", err=True)
