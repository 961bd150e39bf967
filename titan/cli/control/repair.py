"""`titan repair`: rerun, skip, mark as succeeded or cancel jobs, in one run or in many."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from titan.api.printed import as_answered
from titan.api.repair_batches import RepairProgress, count_words
from titan.api.repairs import (
    ACTIONS,
    RepairView,
    RunRepair,
    loss_words,
    repair_words,
    run_title,
    stop_words,
)
from titan.api.tasks import PHASES
from titan.cli import ask, output
from titan.cli.confirmation import confirm, yes_option
from titan.cli.display.losses import warn_of_losses
from titan.cli.display.pauses import say_if_paused
from titan.cli.moments import moment
from titan.cli.options import client_options, reason_option
from titan.cli.targets import complete_run

if TYPE_CHECKING:
    from titan.sdk import AsyncClient

_EXIT_REFUSED: Final = 2
_EXAMPLES: Final = 5  # of each list, when a repair has many calls
_PROGRESS_S: Final = 2.0
keep_steps_option = click.option(
    "--keep-steps",
    is_flag=True,
    help="Keep steps, checkpoints and completed work even if a job has another command, arguments "
    "or variables.",
)
start_over_option = click.option(
    "--start-over",
    is_flag=True,
    help="Discard the steps, calls, checkpoints and unread signals of the jobs, so that their "
    "effects happen again.",
)
old_code_option = click.option(
    "--old-code", is_flag=True, help="Take tasks back to the code that recorded their steps."
)


@click.command()
@click.argument("runs", nargs=-1, metavar="[RUN]...", shell_complete=complete_run)
@click.option("--action", type=click.Choice(ACTIONS), default="rerun", show_default=True,
              help="What to do with the jobs; succeed marks them as succeeded.")  # fmt: skip
@click.option("--pipeline", metavar="NAME", default="", help="Only runs of this pipeline.")
@click.option("--table", metavar="NAME", default="",
              help="Make this table again for --dates, whatever their state.")  # fmt: skip
@click.option("--task", metavar="NAME", default="", help="Only detached calls of this task.")
@click.option(
    "--calls", type=click.Choice(PHASES), help="Only the calls that `titan tasks` counts as such."
)
@click.option("--failure", metavar="GROUP", default="",
              help="Only calls in this group of failures; see `titan tasks get`.")  # fmt: skip
@click.option("--state", default="", metavar="STATE",
              help="Only runs in this state, not those with failures (to cancel: active).")  # fmt: skip
@click.option("--dates", default=None, metavar="DATES",
              help="Only runs for these dates, such as 2026-12-01 or 2026-12-01..2026-12-07.")  # fmt: skip
@click.option("--since", default="", metavar="WHEN",
              help="Only runs submitted from this time on, such as 2h, 7d or 2026-12-01.")  # fmt: skip
@click.option("--until", default="", metavar="WHEN", help="Only runs submitted before this time.")
@click.option("--label", "labels", multiple=True, metavar="KEY[=VALUE]",
              help="Only runs with this label. If repeated, all must match.")  # fmt: skip
@click.option("--param", "parameters", multiple=True, metavar="NAME[=VALUE]",
              help="Only runs with this parameter. If repeated, all must match.")  # fmt: skip
@click.option("--job", "jobs", multiple=True, metavar="JOB",
              help="This job instead of the failed ones; may be repeated.")  # fmt: skip
@click.option("--item", "items", multiple=True, metavar="ITEM",
              help="This item of a fan-out; may be repeated.")  # fmt: skip
@click.option("--code", type=click.Path(exists=True, path_type=Path), metavar="PATH",
              help="Upload this project as the code of failed runs and queued calls.")  # fmt: skip
@click.option("--latest", is_flag=True, help="Rerun with the saved pipeline's latest version.")
@click.option("--keep-completed", is_flag=True,
              help="Keep the calls and steps of tasks, and with --latest all completed jobs "
                   "whose definition is unchanged.")  # fmt: skip
@keep_steps_option
@start_over_option
@old_code_option
@click.option("--clean-up", is_flag=True,
              help="With --action cancel: let suspended tasks run their compensations.")  # fmt: skip
@click.option("--dry-run", is_flag=True, help="Show what would happen, and change nothing.")
@click.option("--wait", is_flag=True,
              help="Wait for the runs, and exit with 1 unless all of them complete.")  # fmt: skip
@yes_option
@reason_option()
@client_options(json=True)
def repair(
    *, runs: tuple[str, ...], since: str, until: str, wait: bool, yes: bool, **given: Any
) -> int:
    """Rerun, skip, mark as succeeded or cancel jobs in many runs.

    Name runs, or select them with filters. The action applies to their failed jobs, unless you
    name jobs or items, and what follows those jobs runs again. Exits with 2 if a run was refused.

    With --latest, completed jobs also run again if their definition or the project's code has
    changed. If jobs or dependencies have changed, a new run replaces the old one. A failed run
    with steps, checkpoints or unread signals keeps them and its completed jobs, unless you pass
    --start-over.

    Cancelling by --pipeline, --dates or --since alone also stops backfills from starting those dates.

    \b
    Examples:
      titan repair --pipeline etl --latest --wait
      titan repair --pipeline etl --dates 2026-12-01..2026-12-07 --dry-run
      titan repair --table raw.sales --dates 2026-12-01 --dry-run
      titan repair --pipeline etl --action cancel
      titan repair --task send_mail --code .
      titan repair RUN --action skip --item broken.png
      titan repair RUN --action succeed --job load --reason 'loaded by hand'
    """
    times = {"since": moment(since, option="since"), "until": moment(until, option="until")}

    async def work(client: AsyncClient) -> int:
        asked: dict[str, Any] = given | times | {"calls": given["calls"] or ""}
        tally = _Tally(keeps_runs=wait)
        found = await client.runs.repair(
            runs or None,
            before_change=lambda plan: announce(plan.runs, yes=yes),
            on_progress=tally.add,
            **asked,
        )
        is_brief = tally.has_batches or bool(given["task"] or given["calls"] or given["failure"])
        code = await report(
            client,
            found,
            wait=wait,
            is_latest=given["latest"],
            is_brief=is_brief,
            unlisted=tally.runs[len(found.runs) :],
        )
        if is_brief and found.dry_run and tally.losing:
            output.say(f"in all, this means {loss_words(tally.losing)}", err=True)
        if is_brief or given["code"]:
            return code
        is_default = found.action == "rerun" and not (runs or given["state"] or given["table"])
        if found.left_out and not output.wants_json():
            allowed = (left.run for left in found.left_out if left.run and not left.superseded_by)
            if named := next(allowed, ""):
                output.say(
                    f"hint: a run that you name is not left out: titan repair {named}", err=True
                )
        elif is_default and not (found.runs or found.refused or output.wants_json()):
            output.say("hint: to rerun completed runs, add --state COMPLETED --job JOB", err=True)
        return code

    return ask.run(work)


class _Tally:
    """Shows the progress of a repair, and keeps what its result leaves out."""

    def __init__(self, *, keeps_runs: bool) -> None:
        self._keeps_runs, self._shown_s = keeps_runs, time.monotonic()
        self.has_batches = False
        self.runs: list[str] = []
        self.losing: list[RunRepair] = []

    def add(self, progress: RepairProgress) -> None:
        part, done, total = progress
        self.has_batches |= bool(part.batches)
        self.runs += [run.new_run or run.run for run in part.runs if self._keeps_runs]
        self.losing += [run for run in part.runs if loss_words([run])]
        is_due = time.monotonic() >= self._shown_s + _PROGRESS_S
        if part.batches or (0 < done < total and is_due):
            self._shown_s = time.monotonic()
            output.say(f"{done} of {total} runs {'checked' if part.dry_run else 'done'}", err=True)
        elif not done and is_due:
            self._shown_s = time.monotonic()
            output.say(f"{total} runs selected so far", err=True)


def announce(planned: list[RunRepair], *, yes: bool) -> None:
    """Say what a repair discards or may overwrite, and ask where the cluster requires it."""
    warn_of_losses(planned)
    for run in planned:
        if run.newer_success:
            output.say(
                f"warning: run {run.newer_success} has succeeded for a newer event than {run_title(run)}",
                err=True,
            )
    if any(run.needs_confirmation for run in planned):
        confirm("may overwrite the results of a newer event", yes=yes)


async def report(
    client: AsyncClient,
    found: RepairView,
    *,
    wait: bool,
    is_latest: bool,
    is_brief: bool = False,
    unlisted: Sequence[str] = (),
) -> int:
    """Print a repair, and with `wait` how its runs end. Returns the exit code."""
    if not output.wants_json():
        _say(found, is_latest=is_latest, most=_EXAMPLES if is_brief else None)
    states: dict[str, str] = {}
    if found.runs and not found.dry_run and found.action != "cancel":
        await say_if_paused(client, found.runs[0].new_run or found.runs[0].run)
    for one in found.runs if wait and not found.dry_run else ():
        states[one.run] = await client.runs.wait(one.new_run or one.run)
        if not (output.wants_json() or is_brief):
            output.say(f"{run_title(one, one.new_run)}: ", output.styled(states[one.run]))
    for run in unlisted if states else ():
        states[run] = await client.runs.wait(run)
    if states and is_brief and not output.wants_json():
        output.say(*output.count_words(Counter(states.values())))
    if output.wants_json():
        printed = as_answered(found)
        for row in printed["runs"] if states else ():
            row["state"] = states[row["run"]]
        output.print_json(printed)
    if found.refused or any(one.refused for one in found.backfills):
        return _EXIT_REFUSED
    return int(found.action != "cancel" and any(one != "COMPLETED" for one in states.values()))


def _say(found: RepairView, *, is_latest: bool, most: int | None) -> None:
    for stop in found.backfills:
        output.say(stop_words(stop, dry_run=found.dry_run), err=bool(stop.refused))
    for one in (*found.runs[:most], *found.refused[:most]):
        words = repair_words(one, found.action, dry_run=found.dry_run)
        output.say(f"{run_title(one)}: {words}", err=bool(one.refused))
    for one in found.left_out[:most]:
        output.say(f"{run_title(one)}: left out, {one.why}", err=True)
    if most and found.count("left_out") > most:
        output.say(f"{found.count('left_out')} runs are left out in all", err=True)
    if not (found.runs or found.refused or found.backfills):
        among = " among those that are kept and readable" * bool(found.incomplete)
        why = "" if found.left_out else f"no matching runs{among}; "
        output.say(f"{why}nothing to repair", err=True)
    elif len(found.runs) + len(found.refused) > 1:
        output.say(count_words(found))
    for dependent in found.dependents if found.dry_run else ():
        output.say(f"would then run {dependent.words}")
    if found.dry_run and any(one.repeated_calls for one in found.runs):
        output.say("hint: --keep-completed reuses completed calls", err=True)
    newer = [one for one in found.runs if one.version < one.latest_version]
    if newer and found.action == "rerun" and not is_latest:
        one = newer[0]
        output.say(
            f"note: '{one.name}' has a newer version, {one.latest_version}; --latest uses it",
            err=True,
        )
