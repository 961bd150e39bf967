"""`titan workers`: who runs jobs, and whether they may take more."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import TYPE_CHECKING

import click

from titan.api.printed import as_printed
from titan.api.workers import PoolView, WorkerView
from titan.cli import ask, output, verbs
from titan.cli.groups import Group
from titan.cli.options import client_options, reason_option, seconds_option
from titan.cli.text import Styled
from titan.cli.units import Duration
from titan.errors import NotFound, TitanError, UserError
from titan.limits import LAUNCHES_PER_COMMAND_MAX, WORKER_SHUTDOWN_TIMEOUT_S
from titan.spec.byte_sizes import format_mib
from titan.spec.durations import in_words
from titan.spec.gpu_shares import MILLI
from titan.spec.messages import quantity, resource_name

if TYPE_CHECKING:
    from titan.api.fleet import FleetStatus
    from titan.sdk import AsyncClient


@click.group(cls=Group)
def workers() -> None:
    """List, drain, launch and shut down workers.

    You can use a worker's name in place of its ID.

    \b
    Examples:
      titan workers list
      titan workers drain gpu-1 --timeout 600
    """


@workers.command("list")
@client_options(json=True)
def list_workers() -> None:
    """List workers."""
    show()


def show() -> None:
    """Print the workers."""

    async def work(client: AsyncClient) -> tuple[list[WorkerView], FleetStatus | None]:
        workers = await client.workers.list()
        return workers, await _fleet(client) if workers else None

    found, fleet = ask.run(work)
    found = verbs.selected("workers list", found)
    online = {worker.id for worker in found if worker.state == "online"}
    healths = fleet.workers if fleet is not None else ()
    resting = {one.worker: one.resting for one in healths if one.resting and one.worker in online}
    if output.wants_json():
        output.print_json([as_printed(one) | {"resting": resting.get(one.id, "")} for one in found])
        return
    output.print_table(
        (
            "worker",
            "name",
            "state",
            "pool",
            "tags",
            "resources",
            "#running",
            "#slots",
            "jobs",
        ),
        [
            (
                worker.id,
                worker.name,
                Styled("resting", "yellow")
                if worker.id in resting
                else Styled("lost (drained)", "dim")
                if worker.was_drained
                else output.styled(worker.state),
                worker.pool or ("ephemeral" if worker.ephemeral else "-"),
                ", ".join(worker.capabilities),
                _resources(worker.resources),
                str(worker.running),
                str(worker.slots),
                " ".join(worker.jobs[:3]) + (" …" if len(worker.jobs) > 3 else ""),
            )
            for worker in found
        ],
        empty="no workers; start one with: titan worker --data DIR",
    )
    for worker in found:
        if worker.id in resting:
            output.say(f"{worker.id} ({worker.name}) is not accepting jobs: {resting[worker.id]}")
        if worker.policy is not None:
            output.say(f"{worker.id} ({worker.name}) accepts only {worker.policy}")
        if worker.admins_only:
            why = "its jobs could read a master's data"
            output.say(f"{worker.id} ({worker.name}) takes only the work of admins: {why}")
        if worker.ends_ms and worker.id in online:
            left = in_words(max(1000, round(worker.ends_ms - time.time_ns() // 1_000_000, -3)))
            output.say(f"{worker.id} ({worker.name}) has {left} left for jobs")
    for worker in found:
        if worker.outdated:
            name = worker.name or worker.id
            output.say(f"{name} runs Titan {worker.version}, older than the masters: upgrade it")
        if worker.disconnected_ms and worker.jobs:
            _show_wait(worker)
    if fleet is not None:
        _show_cards(fleet, {one.id: one.name or one.id for one in found})


def _resources(amounts: Mapping[str, int]) -> str:
    """As `--resource` takes them. A worker offers its GPUs both whole and in thousandths."""
    shown = {resource_name(name): quantity(n, name) for name, n in amounts.items() if name != MILLI}
    return " ".join(f"{name}={amount}" for name, amount in sorted(shown.items()))


async def _fleet(client: AsyncClient) -> FleetStatus | None:
    try:
        return await client.get_fleet()
    except TitanError:  # the list is useful without it
        return None


def _show_wait(worker: WorkerView) -> None:
    now_ms = time.time_ns() // 1_000_000
    away, left = (
        in_words(max(1000, round(span_ms, -3)))
        for span_ms in (now_ms - worker.disconnected_ms, worker.lost_at_ms - now_ms)
    )
    wait = f"its jobs wait up to {left} more"
    if not worker.lost_at_ms:
        wait = "services with volumes stay on it: see titan volumes"
    output.say(f"\n{worker.name or worker.id} has been {worker.state} for {away}; {wait}")
    if worker.lost_at_ms:
        output.say(f"  to reschedule them now: titan workers shutdown --now {worker.id}")


def _show_cards(fleet: FleetStatus, names: Mapping[str, str]) -> None:
    """Which job has which GPU, as the workers have told the leader last."""
    rows = [
        (
            names[worker.worker],
            card.name,
            format_mib(card.memory_mb) if card.memory_mb else "-",
            " ".join(card.jobs) or "free",
        )
        for worker in fleet.workers
        if worker.worker in names
        for card in worker.cards
    ]
    if rows:
        output.say("")
        output.print_table(("worker", "gpu", "#memory", "jobs"), rows, empty="")


def _set_mode(wanted: str, mode: str, *, reason: str, timeout_s: float | None = None) -> WorkerView:
    return ask.run(
        lambda client: client.workers._set_mode(wanted, mode, timeout_s=timeout_s, reason=reason)
    )


def _called(worker: WorkerView) -> str:
    return f"worker {worker.id}{f' ({worker.name})' if worker.name else ''}"


def _away(worker: WorkerView, then: str) -> str:
    """What to say of a worker that cannot follow an order now; "" for one that is connected."""
    if worker.state == "lost":
        return f"{_called(worker)} has exited or is lost, and runs no jobs until you start it again"
    if worker.state in ("restarting", "disconnected"):
        return f"{_called(worker)} is {worker.state}; {then} if it reconnects"
    return ""


@workers.command()
@click.argument("worker", metavar="WORKER")
@click.option("--timeout", "timeout_s", type=Duration(), metavar="DURATION",
              help="Kill and reschedule jobs that are still running after this time.  "
              "[default: no limit]")  # fmt: skip
@reason_option()
@client_options(json=True)
def drain(*, worker: str, timeout_s: float | None, reason: str) -> None:
    """Stop assigning jobs to a worker and shut it down when idle."""
    found = _set_mode(worker, "draining", timeout_s=timeout_s, reason=reason)
    limit = "" if timeout_s is None else f", for {in_words(round(timeout_s * 1000))} at most"
    output.report(
        _away(found, "it drains and exits")
        or f"{_called(found)} is draining{limit}, and then exits; "
        f"running: {output.counted(found.running, 'job')}",
        id=found.id,
        name=found.name,
        state=found.state,
    )
    _warn_of_volumes(found)


def _warn_of_volumes(worker: WorkerView) -> None:
    try:
        volumes = ask.run(lambda client: client.volumes.list())
    except TitanError:  # the drain has begun, whether or not the caller may list them
        return
    if names := [one.name for one in volumes if one.worker == worker.id]:
        output.say(
            f"warning: volumes stay on this worker, and their jobs wait for it: {', '.join(names)}. "
            "To move one, take a snapshot before the worker exits, and restore it",
            err=True,
        )


@workers.command()
@click.argument("worker", metavar="WORKER")
@click.option(
    "--now", is_flag=True, help="Kill running jobs and reschedule them without using a retry."
)
@seconds_option("--timeout", "timeout_s", default=WORKER_SHUTDOWN_TIMEOUT_S,
                about="How long running jobs have to finish.")  # fmt: skip
@reason_option()
@client_options(json=True)
def shutdown(*, worker: str, now: bool, timeout_s: float, reason: str) -> None:
    """Shut down a worker.

    Drains the worker with a timeout, or stops it immediately with --now.
    """
    found = _set_mode(worker, "draining", timeout_s=0 if now else timeout_s, reason=reason)
    when = "now" if now else f"within {in_words(round(timeout_s * 1000))}"
    output.report(
        _away(found, "its jobs are rescheduled, and it exits" if now else "it shuts down")
        or f"{_called(found)} is shutting down {when}",
        id=found.id,
        name=found.name,
        state=found.state,
    )


@workers.command()
@click.argument("worker", metavar="WORKER")
@reason_option()
@client_options()
def cordon(*, worker: str, reason: str) -> None:
    """Stop assigning jobs to a worker, but keep it running."""
    found = _set_mode(worker, "cordoned", reason=reason)
    if away := _away(found, "it gets no new jobs"):
        output.say(f"{away}; it stays cordoned until: titan workers uncordon {found.id}")
        return
    output.say(
        f"{_called(found)} is cordoned: it gets no new jobs, and is still running "
        f"{output.counted(found.running, 'job')}; to undo: titan workers uncordon {found.id}"
    )


@workers.command()
@click.argument("worker", metavar="WORKER")
@client_options(json=True)
def bar(*, worker: str) -> None:
    """Revoke a worker's access immediately.

    Applies even if its certificate is valid. Its jobs are rescheduled.
    """
    found = ask.run(lambda client: client.workers.bar(worker))
    text = f"revoked access for worker {found}; to undo: titan workers unbar {found}"
    output.report(text, id=found, barred=True)


@workers.command()
@click.argument("worker", metavar="WORKER")
@client_options(json=True)
def unbar(*, worker: str) -> None:
    """Restore a barred worker's access.

    You must then restart the worker.
    """
    found = ask.run(lambda client: client.workers.unbar(worker))
    output.report(
        f"worker {found} may connect again; start it on its machine", id=found, barred=False
    )


@workers.command("confirm-off")
@click.argument("worker", metavar="WORKER")
@client_options(json=True)
def confirm_off(*, worker: str) -> None:
    """Confirm that an offline worker is not running.

    Other services can then take the ports that it had routes to, deploys no longer wait for its jobs,
    and the volumes of a restored cluster no longer wait for its report. If it is only cut off, its jobs
    may reach the wrong service, a migration may run twice at once, and a volume may get two writers.
    """
    found = ask.run(lambda client: client.workers.confirm_off(worker))
    output.report(f"worker {found} counts as off: no port or deploy waits for it", id=found)


@workers.command("uncordon")
@click.argument("worker", metavar="WORKER")
@reason_option()
@client_options()
def open_worker(*, worker: str, reason: str) -> None:
    """Resume assigning jobs to a worker."""
    found = _set_mode(worker, "open", reason=reason)
    output.say(_away(found, "it accepts jobs") or f"{_called(found)} is accepting jobs")


@workers.command()
@click.option(
    "--pool",
    default="",
    metavar="POOL",
    help="The pool to launch workers in.  [default: the only pool]",
)
@click.option("-n", "--count", type=click.IntRange(1, LAUNCHES_PER_COMMAND_MAX), default=1,
              show_default=True, help="Number of workers to launch.")  # fmt: skip
@client_options(json=True)
def launch(*, pool: str, count: int) -> None:
    """Launch workers in a pool without waiting for autoscaling."""

    async def work(client: AsyncClient) -> tuple[str, list[str]]:
        chosen = pool or _only_pool(await client.pools.list())
        return chosen, await client.workers.launch(chosen, count)

    chosen, launches = ask.run(work)
    if output.wants_json():
        output.print_json({"pool": chosen, "launches": launches})
    else:
        output.say(
            f"pool {chosen} is launching {output.counted(len(launches), 'worker')}: "
            f"{', '.join(launches)}"
        )


def _only_pool(found: list[PoolView]) -> str:
    active = [pool.name for pool in found if pool.state == "active"]
    if not active:
        raise NotFound(
            "no pools are configured",
            hint="create one, e.g.: titan pools set here --max 4 --slots 2",
        )
    if len(active) > 1:
        raise UserError(f"there are {len(active)} pools", hint=f"--pool {' or '.join(active)}")
    return active[0]
