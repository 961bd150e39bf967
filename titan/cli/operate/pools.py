"""`titan pools`: which workers the cluster may start by itself, and how many."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TYPE_CHECKING

import click

from titan.api.shown import shown_amount
from titan.api.workers import SetPool, option_texts
from titan.cli import ask, output, verbs
from titan.cli.groups import Group
from titan.cli.operate import takeover
from titan.cli.options import amounts, client_options, duration_ms, seconds_option
from titan.errors import TitanError, UserError
from titan.files.text_files import read_text
from titan.limits import POOL_WORKERS_MAX, SLOTS_PER_WORKER_MAX, TIME_LIMIT_MS_MIN
from titan.spec.durations import in_words
from titan.spec.values import resources as resources_of
from titan.spec.worker_policy import worker_policy

if TYPE_CHECKING:
    from titan.sdk import AsyncClient

SECRET_VARIABLE = "TITAN_WEBHOOK_SECRET"  # noqa: S105


@click.group(cls=Group)
def pools() -> None:
    """Manage autoscaling worker pools.

    \b
    Examples:
      titan pools set local --slots 2 --max 4
    """


@pools.command("list")
@client_options(json=True)
def list_pools() -> None:
    """List pools."""
    show()


def show() -> None:
    """Print the pools."""
    found = verbs.selected("pools list", ask.run(lambda client: client.pools.list()))
    if output.wants_json():
        output.print_json(found)
        return
    output.print_table(
        ("pool", "state", "provider", "tags", "#slots", "#workers", "#starting", "range",
         "message"),
        [
            (
                pool.name,
                pool.state,
                pool.provider,
                ", ".join(pool.capabilities) or "-",
                str(pool.slots),
                str(pool.workers),
                str(pool.starting),
                f"{pool.workers_min}–{pool.workers_max}",
                pool.message or pool.last_error or "-",
            )
            for pool in found
        ],
        empty="no pools; create one with: titan pools set NAME --max N",
    )  # fmt: skip


@pools.command("set")
@click.argument("name")
@click.option(
    "--provider",
    metavar="NAME",
    default="local",
    show_default=True,
    help="How to launch workers: local (on the leader's machine), ssh, slurm, kubernetes, "
    "webhook, or a plug-in that is installed on the masters.",
)
@click.option(
    "--option",
    "options",
    multiple=True,
    metavar="NAME=VALUE",
    help="An option of the provider; repeat a name to give a list.",
)
@click.option(
    "--option-file",
    "option_files",
    multiple=True,
    metavar="NAME=PATH",
    help="An option whose value is the text of a file, such as a Pod template.",
)
@click.option(
    "--tag",
    "capabilities",
    multiple=True,
    metavar="TAG",
    help="A worker tag in addition to GENERAL; may be repeated.",
)
@click.option(
    "--slots",
    type=click.IntRange(1, SLOTS_PER_WORKER_MAX),
    default=1,
    show_default=True,
    help="Number of concurrent jobs per worker.",
)
@click.option(
    "--resource",
    "resources",
    multiple=True,
    metavar="NAME=N",
    callback=amounts,
    help="A resource of each worker, such as cpus=8, memory=32GiB or gpus=1; may be repeated.",
)
@click.option(
    "--min",
    "workers_min",
    type=click.IntRange(0, POOL_WORKERS_MAX),
    default=0,
    show_default=True,
    help="Minimum number of workers.",
)
@click.option(
    "--max",
    "workers_max",
    type=click.IntRange(0, POOL_WORKERS_MAX),
    default=1,
    show_default=True,
    help="Maximum number of workers.",
)
@seconds_option(
    "--idle-timeout",
    "idle_s",
    default=300,
    about="Shut down a worker after it has been idle this long.",
)
@seconds_option("--cooldown", "cooldown_s", default=5, about="Minimum time between launches.")
@seconds_option(
    "--register-timeout",
    "register_s",
    default=60,
    least=1,
    about="Fail a launch if its worker has not registered within this time.",
)
@click.option(
    "--time-limit",
    "time_limit_ms",
    metavar="DURATION",
    callback=duration_ms(min_ms=TIME_LIMIT_MS_MIN),
    help="Lifetime of each worker, which gets only jobs that fit; for Slurm, the length of an "
    "allocation.  [default: none]",
)
@click.option("--url", default="", help="URL of the webhook provider.")
@click.option(
    "--secret-value",
    "secret",
    default="",
    envvar=SECRET_VARIABLE,
    metavar="TEXT",
    help=f"Secret that signs webhook requests; prefer setting ${SECRET_VARIABLE}.",
)
@click.option(
    "--secret-name",
    default="",
    metavar="NAME",
    help="Name of the cluster secret that signs webhook requests; see `titan secrets`.",
)
@click.option("--permanent", is_flag=True, help="Keep idle workers running.")
@click.option(
    "--worker-namespace",
    "namespaces",
    multiple=True,
    metavar="NAME",
    help="Its workers accept only jobs of this namespace; may be repeated.  [default: all]",
)
@click.option(
    "--require-isolation",
    is_flag=True,
    help="Its workers accept only jobs that run in a sandbox or container.",
)
@takeover.yes_option
@client_options()
def set_pool(
    *,
    name: str,
    provider: str,
    capabilities: tuple[str, ...],
    slots: int,
    resources: dict[str, int],
    workers_min: int,
    workers_max: int,
    idle_s: float,
    cooldown_s: float,
    register_s: float,
    time_limit_ms: int | None,
    url: str,
    secret: str,
    secret_name: str,
    permanent: bool,
    options: tuple[str, ...],
    option_files: tuple[str, ...],
    namespaces: tuple[str, ...],
    require_isolation: bool,
    yes: bool,
) -> None:
    """Create or replace an autoscaling pool.

    Omitted options are reset to their defaults.

    \b
    Examples:
      titan pools set local --slots 2 --max 4
      titan pools set lab --provider ssh --option hosts=ada,grace --max 2
      titan pools set hpc --provider slurm --option partition=batch --time-limit 4h
      titan pools set gpu --tag GPU --resource gpus=1 --max 8 \\
          --provider webhook --url https://fleet.example --secret-name FLEET
    """
    if workers_min > workers_max:
        raise UserError(f"--min {workers_min} is above --max {workers_max}")
    given = _provider_options(options, option_files)
    if provider == "webhook" and not url and "url" not in given:
        raise UserError(
            "a webhook needs --url", hint=f"and --secret-name, or a secret in ${SECRET_VARIABLE}"
        )
    source = click.get_current_context().get_parameter_source("secret")
    if source is click.core.ParameterSource.COMMANDLINE and (provider != "webhook" or secret_name):
        why = "--secret-name replaces it" if provider == "webhook" else "only webhooks are signed"
        output.say(f"warning: --secret-value is not used: {why}", err=True)

    if not yes and (original := ask.run(lambda client: _taken_from(client, name, provider))):
        takeover.confirm_takeover(takeover.POOLS, original=original)

    async def work(client: AsyncClient) -> str:
        # `pools.set` reads the pool back, which a token may not be allowed to do.
        command = SetPool(
            name=name,
            provider=provider,
            capabilities=capabilities,
            slots=slots,
            resources=resources_of(dict(resources)),
            workers_min=workers_min,
            workers_max=workers_max,
            idle_ms=int(idle_s * 1000),
            cooldown_ms=int(cooldown_s * 1000),
            register_ms=int(register_s * 1000),
            time_limit_ms=time_limit_ms or 0,
            url=url,
            secret=secret if provider == "webhook" and not secret_name else "",
            secret_name=secret_name,
            permanent=permanent,
            options=option_texts(given),
            policy=worker_policy(namespaces, requires_isolation=require_isolation),
        )
        return str(await client._session.write(command))

    size = f"{workers_min} to {output.counted(workers_max, 'worker')}"
    before = _settings(name)
    output.say(f"pool {name} {ask.run(work)}: {size} from the {provider} provider")
    after = _settings(name)
    kept = [one for one in after if one[0] != "--provider"]  # the first line has named that
    for label, settings in (("with", kept), ("was ", [one for one in before if one not in after])):
        if settings:
            output.say(f"{label}  {shlex.join(word for one in settings for word in one)}")


def _settings(name: str) -> list[tuple[str, ...]]:
    """The options of `set` that decide where the pool's workers start, and which jobs they take."""
    try:
        pools = ask.run(lambda client: client.pools.list())
    except TitanError:  # a token may be allowed only to set it
        return []
    found: list[tuple[str, ...]] = []
    for pool in (one for one in pools if one.name == name):
        found += [("--provider", pool.provider)]
        found += [("--tag", one) for one in pool.capabilities if one != "GENERAL"]
        found += [("--slots", str(pool.slots))] * (pool.slots > 1)
        found += [("--resource", shown_amount(*one)) for one in pool.resources.items()]
        found += [("--time-limit", in_words(pool.time_limit_ms))] * (pool.time_limit_ms > 0)
        if pool.policy is not None:
            found += [("--worker-namespace", one) for one in pool.policy.namespaces]
            found += [("--require-isolation",)] * pool.policy.requires_isolation
    return found


async def _taken_from(client: AsyncClient, name: str, provider: str) -> str:
    """The master of a living original whose pool this may be. It may have pools that are not known here."""
    if (info := await takeover.beside_original(client)) is None:
        return ""
    is_own = name not in info.detached_pools and (
        provider == "local"
        or any((one.name, one.provider) == (name, provider) for one in await client.pools.list())
    )
    return "" if is_own else info.original


def _provider_options(options: tuple[str, ...], files: tuple[str, ...]) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for flag, pairs in (("--option", options), ("--option-file", files)):
        for pair in pairs:
            name, equals, value = pair.partition("=")
            if not name or not equals:
                raise UserError(f"{flag} needs NAME=…, not {pair!r}")
            found.setdefault(name, []).append(value if flag == "--option" else _read(value))
    return found


def _read(path: str) -> str:
    try:
        return read_text(Path(path).expanduser())
    except OSError as error:
        raise UserError(f"cannot read {path}: {error.strerror}") from None


@pools.command("delete")
@click.argument("name")
@client_options()
def remove(*, name: str) -> None:
    """Delete a pool.

    Its workers finish their jobs and shut down.
    """
    ask.run(lambda client: client.pools.delete(name))
    output.say(f"pool {name} is deleted; its workers shut down when their jobs finish")
