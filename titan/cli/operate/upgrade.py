"""`titan cluster upgrade` and `finalize`: hold the cluster's version, guide an upgrade, and end it."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import click

from titan.api import commands
from titan.api.backups import BackupPlanView
from titan.api.masters import QUORUM_HINT, version_of
from titan.api.security import Bar, GetTrust, TrustView
from titan.api.upgrades import RELEASES, hold_of
from titan.cli import ask, output
from titan.cli.display.attention import print_attention
from titan.cli.operate import scheduled_backups
from titan.cli.operate.overview import Seen, look, outage
from titan.cli.operate.upgrade_steps import Progress, Step
from titan.cli.operate.upgrade_survey import OldWork, find_old_work
from titan.cli.options import client_options
from titan.common.polling import Poll
from titan.errors import Conflict, NotFound, Unavailable
from titan.wire.floor import FLOOR

if TYPE_CHECKING:
    from titan.sdk import AsyncClient

_BACKUP_AGE_MS_MAX: Final = 86_400_000
_TASKS_SHOWN_MAX: Final = 50
_RAISE_POLL_S: Final = 0.1


@click.command()
@click.option("--rollback", is_flag=True,
              help="Name the next step back instead, and end the hold after the last one.")  # fmt: skip
@client_options(json=True)
def upgrade(*, rollback: bool) -> None:
    """Hold the cluster's version, and name the next step of an upgrade.

    Checks the cluster and its latest backup, shows the release of each machine, and lists the
    tasks that the new release cannot finish. It installs nothing, and you can repeat it at any
    time. The older release can return until `titan cluster finalize`.

    \b
    Examples:
      titan cluster upgrade
      titan cluster upgrade --rollback
    """
    progress, seen, step = ask.run(_roll_back if rollback else _hold)
    is_early = progress.version < commands.VERSION or progress.has_old_worker
    old = ask.run(find_old_work) if is_early and not rollback else OldWork()
    if (
        old.tasks
        and step.action == "upgrade"
        and any(w.id == step.machine for w in progress.workers)
    ):
        advice = f"keep one worker of {FLOOR.name} until the listed tasks have finished, or they are held"
        step = step._replace(text=f"{step.text}, but {advice}")
    warnings = [] if rollback else [*_backup_warnings(seen.plans), *old.warnings()]
    if output.wants_json():
        output.print_json(
            {
                "version": progress.version,
                "is_held": progress.is_held,
                "machines": [
                    dict(zip(("id", "kind", "state", "release"), row, strict=True))
                    for row in _machines(progress)
                ],
                "backups": seen.plans,
                "warnings": warnings,
                "attention": seen.problems,
                "old_tasks": old.tasks,
                "next": step._asdict(),
            }
        )
        return
    release = RELEASES.get(progress.version, "its release")
    held = (
        f"is held, so a rollback to {release} stays possible" if progress.is_held else "is not held"
    )
    output.say(f"cluster version {progress.version} {held}\n")
    names: dict[str, str] = {one.id: one.name for one in progress.workers}
    rows = [
        (machine, names.get(machine) or "-", kind, output.styled(state), release or "-")
        for machine, kind, state, release in _machines(progress)
    ]
    output.print_table(("machine", "name", "kind", "state", "release"), rows, empty="")
    output.say("")
    if old.tasks:
        shown = [tuple(one.values()) for one in old.tasks[:_TASKS_SHOWN_MAX]]
        output.print_table(("namespace", "run", "task with old records"), shown, empty="")
        more = len(old.tasks) - len(shown)
        output.say(f"and {more:,} more, which --json lists\n" if more else "")
    for plan in seen.plans:
        output.say(f"backups to {plan.to}: {scheduled_backups.how_it_goes(plan)}")
    for warning in warnings:
        output.say(f"warning: {warning}", err=True)
    if seen.problems.total:
        print_attention(seen.problems)
    output.say(f"next: {step.text}")


@click.command()
@click.option("--allow-older-workers", is_flag=True,
              help="Finalize although some workers run an older release.")  # fmt: skip
@client_options(json=True)
def finalize(*, allow_older_workers: bool) -> None:
    """Finish an upgrade: end the hold and raise the cluster's version.

    Afterwards the new features work, and masters of the older release cannot return. It is
    refused until every master and worker runs the new release.
    """

    async def work(client: AsyncClient) -> tuple[int, int]:
        progress, _ = await _survey(client)
        if progress.is_held or progress.version < max(progress.supported, commands.VERSION):
            _check_finished(progress, allow_older_workers=allow_older_workers)
        await _end_hold(client, progress)
        poll = Poll(_RAISE_POLL_S, timeout_s=ask.DEADLINE_S)
        while (version := version_of(await client.cluster.status())) < progress.supported:
            if not await poll.again():
                raise Unavailable(
                    f"the hold has ended, but the cluster is still at version {version}",
                    hint="the version rises once all masters are up: see `titan cluster status`",
                )
        return progress.version, version

    before, version = ask.run(work)
    text = f"the cluster is at version {version}, which is not held"
    if version > before:
        text = (
            f"the cluster has moved from version {before} to {version}\n"
            "next: upgrade the clients; older ones cannot create or restore backups any more"
        )
    output.report(text, version=version, previous_version=before)


async def _survey(client: AsyncClient) -> tuple[Progress, Seen]:
    await client._session.transport.cluster_version()  # waits if the leader is about to raise it
    info, seen = await look(client)
    if seen is None:
        raise Unavailable(outage(info), hint=QUORUM_HINT)
    is_held = (
        hold_of(version_of(info)) in (await client._session.read(GetTrust(), TrustView)).barred
    )
    return Progress(info, [one for one in seen.workers if one.state != "lost"], is_held), seen


async def _hold(client: AsyncClient) -> tuple[Progress, Seen, Step]:
    progress, seen = await _survey(client)
    if progress.has_old_worker and progress.version == progress.supported == commands.VERSION:
        return progress, seen, progress.next_step()  # The last upgrade is still being finished.
    if not progress.is_held:
        await client._session.write(Bar(holder=hold_of(progress.version)))
        progress, seen = await _survey(client)
    if not progress.is_held:
        raise Conflict(
            f"the hold did not last, and the cluster is at version {progress.version}",
            hint="the last master was upgraded meanwhile, or somebody else has ended the hold",
        )
    return progress, seen, progress.next_step()


async def _roll_back(client: AsyncClient) -> tuple[Progress, Seen, Step]:
    progress, seen = await _survey(client)
    if not progress.is_held and progress.version >= max(progress.supported, commands.VERSION):
        raise Conflict(
            f"no upgrade is in progress, and older releases cannot read version {progress.version}",
            hint="to go back, restore a backup from before the upgrade",
        )
    if step := progress.next_step_back():
        return progress, seen, step
    await _end_hold(client, progress)
    release = RELEASES.get(progress.version, "the release")
    done = Step("none", "", f"nothing; no master is ahead of {release}, and the hold has ended")
    return replace(progress, is_held=False), seen, done


async def _end_hold(client: AsyncClient, progress: Progress) -> None:
    if progress.is_held:
        with contextlib.suppress(NotFound):  # another admin was first
            await client._session.write(Bar(holder=hold_of(progress.version), lift=True))


def _check_finished(progress: Progress, *, allow_older_workers: bool) -> None:
    """Without the hold, the version would rise later, at a moment that nobody has chosen."""
    if step := progress.before_finalizing():
        raise Conflict(
            "the masters are not ready for the new cluster version",
            hint=f"{step.text}; to give the upgrade up, run `titan cluster upgrade --rollback`",
        )
    if (older := progress.older_workers()) and not allow_older_workers:
        names = output.some([one.name or one.id for one in older])
        raise Conflict(
            f"these workers run a release before {progress.target}: {names}",
            hint="upgrade them while a rollback is possible, or add --allow-older-workers",
        )


def _machines(progress: Progress) -> Iterator[tuple[str, str, str, str]]:
    for master in sorted(progress.info.masters, key=lambda one: one.address):
        yield master.address, "master", master.role, master.release
    for worker in progress.workers:
        yield worker.id, "worker", worker.state, worker.version


def _backup_warnings(plans: Sequence[BackupPlanView]) -> Iterator[str]:
    """The cluster knows only of the backups that it makes itself, so this cannot be a refusal."""
    since_ms = time.time() * 1000 - _BACKUP_AGE_MS_MAX
    if not any(one.done_ms > since_ms and not one.left_out_count for one in plans):
        yield (
            "the cluster has made no complete backup in the last day, and does not know of one-off "
            "backups; unless you have one, run `titan cluster backups set --to DIR --every 1d` "
            "and wait for its first backup"
        )
