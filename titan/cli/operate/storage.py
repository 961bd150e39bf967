"""`titan cluster storage`: the masters' memory and disk usage, its budgets, and object storage."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, BinaryIO

import click
import msgspec

from titan.api.nouns.cluster import ClusterStorage
from titan.api.objects import StorageLocation
from titan.api.rules import counted
from titan.api.storage import WHOLE_CLUSTER, StorageView, budget_command
from titan.cli import ask, output
from titan.cli.derived import reports
from titan.cli.groups import Group
from titan.cli.operate import takeover
from titan.cli.options import check_whole_cluster, client_options
from titan.errors import UserError
from titan.files import text_files
from titan.spec.byte_sizes import format_size

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


@click.group(cls=Group, bare="get")
def storage() -> None:
    """Show and limit storage usage, and use object storage.

    Usage is tracked per namespace.

    \b
    Examples:
      titan cluster storage set research --memory 512MiB
    """


@storage.command("get")
@client_options(json=True)
def get_storage() -> None:
    """Show the storage usage and budgets of each namespace."""
    _print(ask.run(lambda client: client.cluster.storage.get()))


@storage.command("set")
@click.argument("name", default=WHOLE_CLUSTER, metavar="[NAMESPACE]")
@click.option(
    "--memory", metavar="SIZE", help="Memory budget for runs, keys and other state, or `default`."
)
@click.option(
    "--disk", metavar="SIZE", help="Disk budget for projects, artifacts and logs, or `default`."
)
@client_options(json=True)
def set_budget(*, name: str, memory: str | None, disk: str | None) -> None:
    """Set the storage budgets of a namespace or the cluster.

    Omit NAMESPACE to set the cluster's budgets.

    \b
    Examples:
      titan cluster storage set --memory 4GiB --disk 500GB
      titan cluster storage set research --memory 512MiB
    """
    if memory is None and disk is None:
        raise UserError("no budget given", hint="--memory 512MiB, --disk 100GB")
    if name == WHOLE_CLUSTER:
        hint = "name it, as in `titan cluster storage set NAMESPACE …`"
        check_whole_cluster("this is the budget", hint=hint)

    async def work(client: AsyncClient) -> list[StorageView]:
        await client._session.write(budget_command(name, memory=memory, disk=disk))
        return await client.cluster.storage.get()

    _print(ask.run(work))


@reports(storage, ClusterStorage.prune)
def prune(deleted: int, /) -> None:
    """\b
    Examples:
      titan cluster storage prune --older-than 7d --namespace research
    """
    output.report(f"deleted {counted(deleted, 'run')}", runs=deleted)


@click.command()
@click.argument("location", metavar="URL|masters")
@click.option("--endpoint", default="", metavar="URL", help="S3-compatible server.  [default: AWS]")
@click.option("--region", default="", metavar="NAME", help="Region.  [default: us-east-1]")
@click.option("--access-key", default="", metavar="ID",
              help="Access key ID.  [default: the masters' AWS credential chain]")  # fmt: skip
@click.option("--secret-name", default="", metavar="NAME",
              help="Name of the Titan secret that holds the secret access key.")  # fmt: skip
@click.option("--ca-file", type=click.File("rb"), metavar="FILE",
              help="PEM certificates to trust for the endpoint.")  # fmt: skip
@click.option("--min-size", default="0", metavar="SIZE", help="Keep smaller blobs on the masters.")
@click.option("--migrate", is_flag=True, help="Also move existing blobs, in the background.")
@click.option("--adopt", is_flag=True,
              help="After a restore, take over the objects of a cluster that is gone.")  # fmt: skip
@takeover.yes_option
@client_options(json=True)
def use(*, location: str, ca_file: BinaryIO | None, yes: bool, **options: Any) -> None:
    """Store new blobs in an S3 bucket or on the masters.

    Blobs are projects, artifacts, checkpoints, large values and finished logs. Existing blobs stay
    readable where they are.

    \b
    Examples:
      titan cluster storage use s3://acme/titan --access-key ID --secret-name S3_KEY
      titan cluster storage use masters --migrate
    """
    ca = text_files.decode(ca_file.read(), name="the CA file") if ca_file else ""
    if options["adopt"] and not yes and (info := ask.run(takeover.beside_original)):
        takeover.confirm_takeover("takes over and deletes the objects", original=info.original)

    async def work(client: AsyncClient) -> list[StorageLocation]:
        await client.cluster.storage.use(location, ca=ca, **options)
        return await client.cluster.storage.locations()

    _print_locations(ask.run(work))


@click.command()
@client_options(json=True)
def locations() -> None:
    """Show where blobs are stored, and the health of buckets."""
    _print_locations(ask.run(lambda client: client.cluster.storage.locations()))


def _print_locations(found: Sequence[StorageLocation]) -> None:
    if output.wants_json():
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


storage.add_command(use)
storage.add_command(locations)


def _print(views: Sequence[StorageView]) -> None:
    if output.wants_json():
        output.print_json(msgspec.to_builtins(views))
        return
    rows = [
        (
            "(cluster)" if view.name == WHOLE_CLUSTER else view.name,
            format_size(view.memory_bytes),
            format_size(view.memory_budget_bytes),
            format_size(view.disk_bytes),
            format_size(view.disk_budget_bytes),
            next(iter(view.largest), "-"),
        )
        for view in views
    ]
    header = ("namespace", "#memory", "#budget", "#disk", "#budget", "most memory")
    output.print_table(header, rows, empty="")
