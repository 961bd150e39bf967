"""`titan tasks`: the queue, failures and throughput of each task's detached calls."""

from __future__ import annotations

import shlex

import click

from titan.api.nouns.tasks import Tasks
from titan.api.pauses import pause_words
from titan.api.tasks import PHASES, TaskView
from titan.cli import output
from titan.cli.derived import add_plain_commands, shows
from titan.cli.groups import Group


@click.group(cls=Group)
def tasks() -> None:
    """Inspect and pause the queues of background tasks.

    A task's detached calls are counted together, including archived ones. To rerun or cancel them, or
    to give them new code, use `titan repair --task`.

    \b
    Examples:
      titan tasks
      titan tasks get send_mail
      titan tasks pause send_mail --reason 'the provider is down'
    """


@shows(tasks, Tasks.list)
def list_tasks(found: list[TaskView]) -> None:
    phases = PHASES[:-1]
    rows = [
        (
            f"{task.name} (paused)" if task.pause else task.name,
            *(f"{getattr(task, phase):,}" for phase in phases),
            _duration(task.oldest_wait_ms if task.waiting else None),
            f"{task.per_minute:,g}",
        )
        for task in found
    ]
    columns = ("task", *(f"#{phase}" for phase in phases), "#oldest", "#per min")
    output.print_table(columns, rows, empty="no task has detached calls")


@shows(tasks, Tasks.get)
def get(task: TaskView) -> None:
    counts = (f"{count:,} {phase}" for phase in PHASES if (count := getattr(task, phase)))
    output.say(f"calls        {', '.join(counts)}")
    if task.pause and pause_words(task.pause) != task.wait_reason:
        output.say(f"paused       {pause_words(task.pause)}")
    if task.waiting:
        output.say(
            f"oldest wait  {_duration(task.oldest_wait_ms)}, {task.oldest_call}: {task.wait_reason}"
        )
    output.say(f"throughput   {task.per_minute:,g} per minute")
    if task.mean_ms is not None:
        output.say(
            f"duration     mean {_duration(task.mean_ms)}, longest {_duration(task.longest_ms)}"
        )
    if task.failures:
        _print_failures(task)


def _print_failures(task: TaskView) -> None:
    for group in task.failures:
        where = f" at {group.place}" if group.place else ""
        output.say("")
        output.say(f"{group.count:,} failed with {group.error}{where} (group {group.id})")
        output.say(f"  {group.example}, {output.ago(group.last_ms)} ago: {group.message}")
        if group.repair_runs:
            command = shlex.join(("titan", "repair", *group.repair_runs))
            output.say(f"  {group.advice}: {command}{output.here()}")
        elif group.advice:
            output.say(f"  {group.advice}")
    output.say("")
    if others := task.failed - sum(group.count for group in task.failures):
        output.say(f"{others:,} more failed in smaller groups")
    if ready := next((group for group in task.failures if not group.advice), None):
        selection = f"--task {shlex.quote(task.name)} --failure {ready.id}"
        output.say(f"to rerun a group: titan repair {selection}{output.here()}")


def _duration(ms: int | None) -> str:
    return "-" if ms is None else output.took(1, 1 + ms)


add_plain_commands(tasks, Tasks)
