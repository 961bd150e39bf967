"""`titan services`: what is kept alive, where it is, and how to replace or stop it."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from titan.api.printed import as_printed
from titan.api.services import ServiceView
from titan.cli import ask, output
from titan.cli.groups import Group
from titan.cli.options import json_option, masters_option
from titan.cli.paths import EXISTING_FILE
from titan.cli.targets import about, complete_job, read_target

if TYPE_CHECKING:
    from titan.sdk import AsyncClient

DEPLOY_TIMEOUT_S = 60.0


@click.group(cls=Group, invoke_without_command=True)
@masters_option()
@json_option()
@click.pass_context
def services(ctx: click.Context, masters: ask.Masters, as_json: bool) -> None:
    """List, deploy and stop long-running services.

    \b
    Examples:
      titan services deploy api.yaml
      titan services stop api
    """
    ctx.obj = masters
    if ctx.invoked_subcommand is None:
        show(masters, "", as_json=as_json)


@services.command("list")
@click.argument("name", default="")
@masters_option()
@json_option()
@click.pass_obj
def list_services(outer: ask.Masters, name: str, masters: ask.Masters, as_json: bool) -> None:
    """List active services, or those named NAME."""
    show(masters or outer, name, as_json=as_json)


def show(masters: ask.Masters, name: str, *, as_json: bool) -> None:
    """Print the services."""

    async def work(client: AsyncClient) -> tuple[list[ServiceView], dict[str, str]]:
        names = {} if as_json else await ask.worker_names(client)
        return await client.list_services(name), names

    found, names = ask.run(masters, work)
    if as_json:
        output.print_json([as_printed(view) for view in found])
        return
    output.print_table(
        (
            "service",
            "health",
            "address",
            "version",
            "run",
            "worker",
            "#restarts",
            "since",
            "reason",
        ),
        [
            (
                view.name,
                output.styled(view.health),
                view.address or "-",
                view.version or "-",
                view.run,
                names.get(view.worker, view.worker) or "-",
                str(view.restarts),
                output.ago(view.since_ms) if view.since_ms else "-",
                view.reason,
            )
            for view in found
        ],
        empty="no services; deploy one with: titan services deploy FILE",
    )


@services.command()
@click.argument("file", type=EXISTING_FILE, metavar="FILE")
@click.option("--timeout", type=click.FloatRange(min=0.001), default=DEPLOY_TIMEOUT_S,
              show_default=True, metavar="SECONDS",
              help="Stop the new version if it is not healthy within this time.")  # fmt: skip
@click.option("--param", "pairs", multiple=True, metavar="NAME=VALUE",
              help="Set a pipeline parameter; may be repeated.")  # fmt: skip
@masters_option()
@json_option()
@click.pass_obj
def deploy(
    outer: ask.Masters,
    *,
    file: Path,
    timeout: float,
    pairs: tuple[str, ...],
    masters: ask.Masters,
    as_json: bool,
) -> None:
    """Deploy the services in FILE and wait until they are healthy.

    Replaces services with the same names. If a new version is not healthy in time, it is
    stopped, the previous version keeps running, and the exit code is 1.
    """
    from titan.cli.run import read_parameters

    parameters = read_parameters(file, pairs)

    async def work(client: AsyncClient) -> list[ServiceView]:
        run = await client.deploy_services(file, timeout, parameters=parameters)
        return await client.list_services(run=run)

    found = ask.run(masters or outer, work)
    if as_json:
        output.print_json([as_printed(view) for view in found])
        return
    for view in found:
        output.say(f"{view.name} is {view.health} at {view.address} (run {view.run})")


@services.command()
@click.argument("name", nargs=-1, required=True, metavar="[RUN] NAME", shell_complete=complete_job)
@click.option("--run", "in_run", default="", metavar="RUN", help="The run the service belongs to.")
@masters_option()
@click.pass_obj
def stop(outer: ask.Masters, name: tuple[str, ...], in_run: str, masters: ask.Masters) -> None:
    """Stop a service and its child processes.

    The service is not restarted.
    """
    target = read_target(name, in_run=in_run)

    async def work(client: AsyncClient) -> str:
        return await client.stop_service(target.job, target.run or None)

    output.say(ask.run(masters or outer, about(target, work)))
