"""`titan tasks`: the queue, failures and throughput of each task's detached calls."""

from __future__ import annotations

import shlex

import click

from titan.api.pauses import pause_words
from titan.api.printed import as_printed
from titan.api.tasks import PHASES, TaskView
from titan.cli import ask, output, verbs
from titan.cli.groups import Group
from titan.cli.options import client_options, reason_option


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


@tasks.command("list")
@client_options(json=True)
def list_tasks() -> None:
    """List tasks with their calls, oldest wait and throughput."""
    found = ask.run(lambda client: client.tasks.list(**verbs.filters()))
    if output.wants_json():
        output.print_json([as_printed(task) for task in found])
        return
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


@tasks.command()
@click.argument("name")
@client_options(json=True)
def get(*, name: str) -> None:
    """Show why a task's calls wait, and its failures by exception and line."""
    task = ask.run(lambda client: client.tasks.get(name))
    if output.wants_json():
        output.print_json(as_printed(task))
        return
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


@tasks.command()
@click.argument("name")
@reason_option()
@client_options()
def pause(*, name: str, reason: str) -> None:
    """Hold a task's queued and future calls. Running calls continue."""
    ask.run(lambda client: client.tasks.pause(name, reason=reason))
    output.say(
        f"task {name} is paused; to resume: titan tasks resume {shlex.quote(name)}{output.here()}"
    )


@tasks.command()
@click.argument("name")
@reason_option()
@client_options()
def resume(*, name: str, reason: str) -> None:
    """Let a paused task's calls start."""
    was_paused = ask.run(lambda client: client.tasks.resume(name, reason=reason))
    output.say(f"task {name} is resumed" if was_paused else f"task {name} had no pause of its own")
